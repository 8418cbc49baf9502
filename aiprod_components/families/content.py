"""Check whether two networks have equal weights, even if their files are in different folders."""

from dataclasses import dataclass
from pathlib import Path

from aiprod_components.families.fingerprint import sampled_digest
from aiprod_components.files.digests import digests_of_files


@dataclass(frozen=True)
class NetworkContent:
    """Holds what identifies a network's weights."""

    metadata: object  # any value that can be compared, such as the network's config or the Hub's hashes of its files
    files: tuple[Path, ...] = ()  # the local files of the weights

    def equals(self, other: "NetworkContent", *, is_exact: bool) -> bool:
        """Return whether the metadata and the files' contents are equal.

        With `is_exact`, all bytes of the files are compared. Without it, large files are only spot-checked, which is faster.
        """
        if self.metadata != other.metadata or len(self.files) != len(other.files):
            return False
        pairs = [(mine, theirs) for mine, theirs in zip(self.files, other.files, strict=True) if not mine.samefile(theirs)]
        if any(mine.stat().st_size != theirs.stat().st_size for mine, theirs in pairs):
            return False
        if is_exact:  # a spot check could miss a small change, such as one new row in an embedding table
            digests = digests_of_files([file for pair in pairs for file in pair])
            return digests[::2] == digests[1::2]  # the digests alternate between the two networks
        return all(sampled_digest(mine) == sampled_digest(theirs) for mine, theirs in pairs)
