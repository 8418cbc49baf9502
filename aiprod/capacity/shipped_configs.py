"""Provide the config files of well-known models, such as `wan2.2-5b`, so that planning works without the Hugging Face hub.

AIPROD ships these configs in `shipped_configs.jsonl`, which `python -m testbed.instruments.shipped_configs` writes.
They are unpacked into a temporary folder that has the layout of the hub's cache.
The configs give each network's real size. But the tokenizers are stand-ins and there are no weights, so the configs
serve only to estimate memory and time.
"""

import json
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path, PurePosixPath
from tempfile import TemporaryDirectory
from typing import Any

from aiprod_components.files.digests import only_planning
from aiprod_components.hub.repositories import FALLBACK, SAFETENSORS_SUFFIX, HubName, cache_of

# Each line holds the "content" of one config file. Several repositories may have the same file, so the line's "paths"
# lists the file's paths by repository.
FILE = Path(__file__).with_suffix(".jsonl")
NO_COMMIT = "0" * 40  # stands in for the commit hash of a shipped repository


@dataclass(frozen=True, kw_only=True)
class ShippedName(HubName):
    """A repository whose files come from the shipped configs. They are in the temporary `folder`, never in the hub's real cache."""

    folder: Path

    def __str__(self) -> str:
        """Leave out the stand-in commit, so that a config file that is saved with this name refers to the real model."""
        return str(PurePosixPath(self.repository, self.path))

    @property
    def root(self) -> Path:
        """The folder with the repository's files."""
        return self.folder / cache_of(self.repository).name / "snapshots" / self.commit

    def list_sizes(self) -> dict[str, int]:
        """Return the sizes of the unpacked files, without asking the hub."""
        return self.sizes_here()


@dataclass
class ShippedConfigs:
    """Unpacks shipped configs into `folder` on demand. At the first use, it calls `warn` to tell the user."""

    folder: Path
    warn: Callable[[str], None]
    is_used: bool = False

    def find(self, repository: str, path: str) -> HubName | None:
        """Unpack a repository's configs. Return a `HubName` for `path` in that repository, or None if the path is not shipped."""
        name = ShippedName(repository, NO_COMMIT, path, folder=self.folder)
        if not name.root.is_dir():
            for entry in map(json.loads, FILE.read_text(encoding="utf-8").splitlines()):
                for file in entry["paths"].get(repository, ()):
                    _write(name.root / file, entry["content"])
        if not name.local_path.exists():
            return None
        if not self.is_used:
            self.warn(f"the hub is not available, so {repository} is planned from AIPROD's own record of its sizes")
        self.is_used = True
        return name


@contextmanager
def shipped_configs(warn: Callable[[str], None]) -> Iterator[None]:
    """Within the block, fall back to the shipped configs for models that neither the hub nor its cache has, and hash no weights."""
    with TemporaryDirectory(prefix="aiprod-configs-") as folder, only_planning():
        token = FALLBACK.set(ShippedConfigs(Path(folder), warn))
        try:
            yield
        finally:
            FALLBACK.reset(token)


def _write(file: Path, content: Any) -> None:
    """Write a text or JSON. Of a safetensors file the content is the header, and zeros follow."""
    data = (content if isinstance(content, str) else json.dumps(content)).encode()
    if file.suffix == SAFETENSORS_SUFFIX:
        size = max(tensor["data_offsets"][1] for tensor in json.loads(data).values())
        data = len(data).to_bytes(8, "little") + data + bytes(size)
    file.parent.mkdir(parents=True, exist_ok=True)
    file.write_bytes(data)
