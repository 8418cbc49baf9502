"""Change the files of a model's folder."""

import json
from collections.abc import Callable
from pathlib import Path
from typing import Any


def with_json(**changes: Any) -> Callable[[Path], None]:
    """Change a JSON file of a folder: its path, with `__` for the slash, and the new fields."""

    def change(folder: Path) -> None:
        for name, fields in changes.items():
            file = folder / f"{name.replace('__', '/')}.json"
            file.write_text(json.dumps(json.loads(file.read_text()) | fields))

    return change
