"""Provide torchvision's published weights of RAFT, a network that estimates optical flow.

The weights are looked up by name in torch's cache, which torchvision uses too. They are downloaded if they are missing.
"""

import hashlib
from dataclasses import dataclass
from pathlib import Path
from uuid import uuid4

from aiprod_components.errors import CheckpointError, ConfigError, shown
from aiprod_components.files.presence import is_file
from aiprod_components.models.configs import RAFT_LARGE, RAFT_SMALL, RAFTConfig

ADDRESS = "https://download.pytorch.org/models"
TIMEOUT_SECONDS = 30  # max time that a download waits for a response
RAFT_CONFIGS = {"raft_large": RAFT_LARGE, "raft_small": RAFT_SMALL}
# The checkpoint that is used when only a size, such as `raft_large`, is named.
DEFAULTS = {"raft_large": "raft_large_C_T_SKHT_V2", "raft_small": "raft_small_C_T_V2"}
# Maps each of torchvision's checkpoints to the first digits of its file's SHA-256.
# The letters in a name stand for the data sets that it was trained on, such as C for FlyingChairs.
DIGESTS = {
    "raft_large_C_T_V1": "22a6c225",
    "raft_large_C_T_V2": "1bb1363a",
    "raft_large_C_T_SKHT_V1": "0b8c9e55",
    "raft_large_C_T_SKHT_V2": "ff5fadd5",
    "raft_large_C_T_SKHT_K_V1": "4a6a5039",
    "raft_large_C_T_SKHT_K_V2": "b5c70766",
    "raft_small_C_T_V1": "ad48884c",
    "raft_small_C_T_V2": "01064c6d",
}


@dataclass(frozen=True)
class PublishedRAFT:
    """One of torchvision's RAFT checkpoints, by its name in `DIGESTS`."""

    name: str

    @property
    def config(self) -> RAFTConfig:
        return next(config for size, config in RAFT_CONFIGS.items() if self.name.startswith(size))

    def fetch(self) -> Path:
        """Return the path of the file in the cache, after downloading it if it is missing. Raises CheckpointError."""
        from torch.hub import get_dir

        file = Path(get_dir()) / "checkpoints" / f"{self.name}-{DIGESTS[self.name]}.pth"
        try:
            if not is_file(file):
                self._download(file)
            elif not self._is_whole(file.read_bytes()):
                raise CheckpointError(f"{file} is damaged: its SHA-256 is not that in its name; delete it, and it is downloaded again")
        except OSError as error:
            raise CheckpointError(f"{file} cannot be kept ({error.strerror}); set TORCH_HOME to a folder that can be written") from error
        return file

    def _download(self, file: Path) -> None:
        import httpx2  # torch's own download has no timeout

        url = f"{ADDRESS}/{file.name}"
        way_out = f"try again, put that file into {file.parent}, or leave flow_estimator out"
        try:
            content = httpx2.get(url, follow_redirects=True, timeout=TIMEOUT_SECONDS).raise_for_status().content
        except httpx2.HTTPError as error:
            reason = str(error).partition("\n")[0] or type(error).__name__
            raise CheckpointError(f"{url} could not be fetched ({reason}); {way_out}") from error
        if not self._is_whole(content):
            raise CheckpointError(f"{url} came with another SHA-256 than that in its name; {way_out}")
        file.parent.mkdir(parents=True, exist_ok=True)
        partial = file.with_name(f".{uuid4().hex}")  # other processes see all of the file, or none
        partial.write_bytes(content)
        partial.replace(file)

    def _is_whole(self, content: bytes) -> bool:
        return hashlib.sha256(content).hexdigest().startswith(DIGESTS[self.name])


def find_raft(name: str) -> PublishedRAFT:
    """Return the weights that torchvision calls so, without fetching them. Raises ConfigError."""
    if (whole := DEFAULTS.get(name, name)) not in DIGESTS:
        raise ConfigError(
            f"flow_estimator {shown(name)} is unknown; the names are {', '.join([*DEFAULTS, *DIGESTS])}. "
            "A file of your own goes into the folder of the weights: aiprod convert FILE.pth FOLDER"
        )
    return PublishedRAFT(whole)
