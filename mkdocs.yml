# `make docs` builds the manual into build/site; `.venv/bin/mkdocs serve` shows it while you write.
site_name: AIPROD
site_dir: build/site
strict: true
use_directory_urls: false
exclude_docs: |
  *.py
  __pycache__/
hooks: [docs/site_links.py]
extra_css: [site.css]
watch: [README.md, ARCHITECTURE.md, CONTRIBUTING.md]

validation:
  omitted_files: warn
  absolute_links: warn
  unrecognized_links: warn
  anchors: warn

theme:
  name: material
  font: false  # no web fonts
  features: [navigation.sections, navigation.footer, content.code.copy, search.highlight]
  palette:
    - {media: "(prefers-color-scheme: light)", scheme: default, primary: teal}
    - {media: "(prefers-color-scheme: dark)", scheme: slate, primary: teal}

markdown_extensions:
  - pymdownx.highlight
  - pymdownx.superfences
  - toc: {permalink: true}

nav:
  - Start:
      - Quick start: index.md
      - All pages: manual.md
      - installing.md
      - moving.md
      - Status: status.md
  - Guides:
      - Make videos:
          - Making videos: videos.md
          - uploads.md
          - edits.md
          - Controls: controls.md
          - Streams: streams.md
          - links.md
          - webhooks.md
          - judging.md
          - batches.md
          - playground.md
          - client.md
          - python-api.md
          - ComfyUI: comfyui.md
      - Serve models:
          - features.md
          - LTX-2: ltx2.md
          - MiniMax-H3: minimax-h3.md
          - JoyAI-Echo: joyai-echo.md
          - Other models of diffusers: models.md
          - other-engines.md
          - fitting.md
          - acceleration.md
      - Train models:
          - training.md
          - own-model.md
          - splitting.md
          - training-cards.md
          - training-workers.md
          - long-runs.md
          - The folder of a trained model: model-folder.md
  - Operating:
      - Run a server:
          - operations.md
          - operator.md
          - troubleshooting.md
          - quotas.md
          - overload.md
          - usage.md
          - security.md
          - proxies.md
          - moderation.md
          - watermarks.md
      - Monitor:
          - graph.md
          - telemetry.md
          - analytics.md
          - runbook.md
      - Tune:
          - performance.md
          - measuring-a-gpu.md
          - starting.md
          - encoding.md
      - Run a cluster:
          - capacity.md
          - scaling.md
          - hosts.md
          - kubernetes.md
          - kubernetes-changes.md
          - restoring.md
          - load-tests.md
      - Upgrade:
          - versions.md
          - upgrade-notes.md
          - upgrades.md
  - Reference and internals:
      - Reference:
          - HTTP API: api.md
          - grpc.md
          - python.md
          - commands.md
          - config.md
          - environment.md
          - metrics.md
      - Benchmarks:
          - benchmarks.md
          - rivals.md
          - capacity-benchmarks.md
          - quality.md
      - Internals:
          - architecture.md
          - contributing.md
          - developing.md
          - scheduling.md
          - reliability.md
          - memory.md
          - vae.md
          - ltx2-internals.md
          - training-miniature.md
