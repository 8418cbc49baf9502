"""The `aiprod` command, with a package for each subject."""

from pathlib import Path

import aiprod_components  # noqa: F401 (sets OpenMP's defaults before torch is loaded)

_SUBJECTS = ("diagnosis", "models", "serving", "sizing", "training", "videos")

# Programs written for 0.1.0 import these modules without their subject, such as `aiprod_cli.local_server`.
__path__ = [*__path__, *(str(Path(__file__).with_name(subject)) for subject in _SUBJECTS)]
