"""The passes that a sampling skips, as a plan has chosen them by a table of magnitudes (`families/magnitudes.py`).

A skipped pass computes no block of its transformer. It adds to the tokens what the blocks added in the last computed pass of its kind.
"""

from dataclasses import dataclass


@dataclass(frozen=True)
class Skips:
    """The steps, from 0, in which each pass is skipped. Other passes of guidance go with the conditional one.

    `is_measured`: every pass remembers what its blocks add, so that a table can be calibrated.
    """

    conditional: tuple[int, ...] = ()
    unconditional: tuple[int, ...] = ()
    is_measured: bool = False

    def has(self, step: int, kind: str) -> bool:
        """Return whether a pass is skipped."""
        return step in (self.unconditional if kind == "unconditional" else self.conditional)

    def remembers(self, step: int, kind: str) -> bool:
        """Return whether the next step needs what the blocks add in this pass."""
        return self.is_measured or self.has(step + 1, kind)

    def count(self, steps: range) -> int:
        """Count the conditional and unconditional passes that are skipped in these steps."""
        return sum(step in steps for step in (*self.conditional, *self.unconditional))


def word_skipped(skipped: int, *, computed: int) -> str | None:
    """Say for a receipt how many passes were skipped, or return None if none was."""
    return f"{skipped} of {skipped + computed} passes" if skipped else None
