"""The `aiprod` command, with a package for each subject."""

from pathlib import Path

from aiprod_components.cores import limit_default_threads

limit_default_threads()

_SUBJECTS = ("diagnosis", "models", "serving", "sizing", "training", "videos")

# Programs written for 0.1.0 import these modules without their subject, such as `aiprod_cli.local_server`.
__path__ = [*__path__, *(str(Path(__file__).with_name(subject)) for subject in _SUBJECTS)]
