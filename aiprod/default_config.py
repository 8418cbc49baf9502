"""Name the serve config that `aiprod serve` starts by default, and that overlays for Kubernetes begin with."""

from pathlib import Path

DEFAULT_CONFIG = Path(__file__).with_name("serve_config.yaml")  # in a checkout, a symlink to the file at the repository's root
