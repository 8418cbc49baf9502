"""Check whether two networks have equal weights, even if their files are in different folders."""

from dataclasses import dataclass
from pathlib import Path

from aiprod_components.families.fingerprint import sample_of_file
from aiprod_components.files.digests import digests_of_files


@dataclass(frozen=True)
class NetworkContent:
    """What identifies a network's weights: its local `files`, and other `metadata`, such as its config or the Hub's file hashes."""

    metadata: object
    files: tuple[Path, ...] = ()

    def equals(self, other: "NetworkContent", *, is_exact: bool) -> bool:
        """Return whether metadata and files are equal. Files are compared by sampled blocks, or with `is_exact` by all their bytes."""
        if self.metadata != other.metadata or len(self.files) != len(other.files):
            return False
        pairs = [(mine, theirs) for mine, theirs in zip(self.files, other.files, strict=True) if not mine.samefile(theirs)]
        if any(mine.stat().st_size != theirs.stat().st_size for mine, theirs in pairs):
            return False
        if is_exact:  # sampling would miss a single new row in an embedding table
            digests = digests_of_files([file for pair in pairs for file in pair])
            return digests[::2] == digests[1::2]  # the digests alternate between the two networks
        return all(sample_of_file(mine) == sample_of_file(theirs) for mine, theirs in pairs)
