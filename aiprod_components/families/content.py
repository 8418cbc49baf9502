"""Tell whether the weights of two networks are equal, wherever their files lie."""

from dataclasses import dataclass
from pathlib import Path

from aiprod_components.families.fingerprint import sample_of_file
from aiprod_components.files.digests import digests_of_files


@dataclass(frozen=True)
class Content:
    """What a network is made of: files here, and `facts` such as its config or the hub's hashes."""

    facts: object
    files: tuple[Path, ...] = ()

    def equals(self, other: "Content", *, is_exact: bool) -> bool:
        """Compare the files by samples, or if `is_exact` by all their bytes."""
        if self.facts != other.facts or len(self.files) != len(other.files):
            return False
        pairs = [pair for pair in zip(self.files, other.files, strict=True) if not Path.samefile(*pair)]
        if any(mine.stat().st_size != theirs.stat().st_size for mine, theirs in pairs):
            return False
        if is_exact:  # samples would miss a single new word in a table of embeddings
            digests = digests_of_files([file for pair in pairs for file in pair])
            return digests[::2] == digests[1::2]
        return all(sample_of_file(mine) == sample_of_file(theirs) for mine, theirs in pairs)
