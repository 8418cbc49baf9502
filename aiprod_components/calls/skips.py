"""Describe which forward passes a sampling run skips (MagCache). The plan chooses them by the table in
`families/magnitudes.py`.

A skipped pass runs no transformer block. It reuses the residual of the last computed pass of its kind: what the blocks
added to the tokens.
"""

from dataclasses import dataclass


@dataclass(frozen=True)
class Skips:
    """The steps, counted from 0, in which each pass is skipped. Other guidance passes follow the conditional one.

    With `is_measured`, every pass stores its residual, so that a table can be calibrated.
    """

    conditional: tuple[int, ...] = ()
    unconditional: tuple[int, ...] = ()
    is_measured: bool = False

    def has(self, step: int, kind: str) -> bool:
        """Return whether a pass is skipped."""
        return step in (self.unconditional if kind == "unconditional" else self.conditional)

    def remembers(self, step: int, kind: str) -> bool:
        """Return whether this pass must store its residual for the next step."""
        return self.is_measured or self.has(step + 1, kind)

    def count(self, steps: range) -> int:
        """Count the conditional and unconditional passes that are skipped in these steps."""
        return sum(step in steps for step in (*self.conditional, *self.unconditional))


def word_skipped(skipped: int, *, computed: int) -> str | None:
    """Say for a receipt how many passes were skipped, or return None if none was."""
    return f"{skipped} of {skipped + computed} passes" if skipped else None
