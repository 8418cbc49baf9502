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
watch: [README.md, ARCHITECTURE.md, CONTRIBUTING.md, benchmarks]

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
          - Making videos: videos/videos.md
          - videos/uploads.md
          - videos/edits.md
          - Controls: videos/controls.md
          - videos/films.md
          - videos/finishing.md
          - Streams: videos/streams.md
          - videos/links.md
          - videos/webhooks.md
          - videos/judging.md
          - videos/batches.md
          - videos/playground.md
          - videos/client.md
          - videos/python-api.md
          - ComfyUI: comfyui.md
      - Serve models:
          - reference/features.md
          - LTX-2: models/ltx2.md
          - MiniMax-H3: models/minimax-h3.md
          - JoyAI-Echo: models/joyai-echo.md
          - Other models of diffusers: models/models.md
          - models/any-pipeline.md
          - models/other-engines.md
          - models/memory.md
          - models/acceleration.md
      - Train models:
          - training/training.md
          - training/own-model.md
          - training/splitting.md
          - training/hardware.md
          - training/long-runs.md
          - The folder of a trained model: training/model-folder.md
      - Extend it:
          - extending/plugins.md
          - extending/ray.md
  - Operating:
      - Run a server:
          - operating/operations.md
          - operating/operator.md
          - operating/troubleshooting.md
          - operating/quotas.md
          - operating/usage.md
          - operating/security.md
          - operating/proxies.md
          - operating/moderation.md
          - operating/watermarks.md
      - Monitor:
          - operating/telemetry.md
          - runbook.md
      - Tune:
          - tuning/performance.md
          - tuning/measuring-a-gpu.md
          - tuning/starting.md
          - tuning/encoding.md
      - Run a cluster:
          - clusters/capacity.md
          - clusters/scaling.md
          - clusters/hosts.md
          - clusters/kubernetes.md
          - clusters/kubernetes-changes.md
          - clusters/restoring.md
          - clusters/load-tests.md
      - Upgrade:
          - operating/upgrading.md
          - operating/swapping-weights.md
  - Reference and internals:
      - Reference:
          - HTTP API: reference/api.md
          - reference/grpc.md
          - reference/python.md
          - reference/commands.md
          - reference/config.md
          - reference/environment.md
          - reference/metrics.md
      - Benchmarks:
          - benchmarks.md
          - benchmarks/README.md
          - benchmarks/server.md
          - benchmarks/sglang.md
          - benchmarks/control-plane.md
          - benchmarks/feature-costs.md
          - benchmarks/gpu-times.md
          - benchmarks/simulated-gpus.md
          - benchmarks/planner.md
          - benchmarks/faults.md
          - benchmarks/model-quality.md
          - benchmarks/miniature.md
          - quality.md
      - Internals:
          - architecture.md
          - graph.md
          - internals/extending.md
          - contributing.md
          - internals/developing.md
          - internals/scheduling.md
          - internals/reliability.md
          - internals/vae.md
          - internals/training-miniature.md
