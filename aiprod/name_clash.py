"""Detect a user's own package `deployments`, which would be imported instead of ours."""

from importlib.util import find_spec
from pathlib import Path

from aiprod_components.errors import ConfigError

PACKAGE = "deployments"
MARKER_FILE = "ray_internals.py"  # only our package has this file


def check_name_clash() -> None:
    """Raise ConfigError if `import deployments` finds someone else's package or module. Imports neither."""
    spec = find_spec(PACKAGE)
    if spec is None:
        return
    folders = spec.submodule_search_locations or []
    if not any(Path(folder, MARKER_FILE).is_file() for folder in folders):
        found = next(iter(folders), spec.origin)
        problem = f"{found} hides AIPROD's own package `{PACKAGE}`, which has the same name"
        raise ConfigError(problem, hint=f"rename yours, or move it into another package, such as `myproject.{PACKAGE}`")
