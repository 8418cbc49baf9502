#!/bin/sh
# Install LiteLLM's proxy from PyPI, and OpenAI's and OpenRouter's clients and the TypeScript tools from npm.
set -eu
target=${1:?name a folder outside the repository}

python -m venv "$target"
"$target/bin/pip" install --no-compile 'litellm[proxy]~=1.108.0'
npm install --prefix "$target" --no-audit --no-fund --ignore-scripts \
  openai@6.49 openapi-fetch@0.17 openapi-typescript@7.13 typescript@5.9 \
  ai@6.0 zod@4 @openrouter/ai-sdk-provider@2.10 @openrouter/sdk@1.3
