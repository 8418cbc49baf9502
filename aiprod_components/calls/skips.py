"""Describe which forward passes a sampling run skips (MagCache).

The passes are chosen at planning time, from a calibration table (see `families/magnitudes.py`).
A pass's "residual" is what the transformer's blocks add to the tokens. A skipped pass runs no block. It reuses the
residual of the last computed pass of the same kind, such as conditional or unconditional.
"""

from dataclasses import dataclass


@dataclass(frozen=True)
class Skips:
    """The sampler steps, counted from 0, in which the conditional and the unconditional pass are skipped.

    Some guidance has further kinds of passes, such as "perturbed". They are skipped whenever the conditional pass is.
    `is_measured` is set in a run that measures the calibration table. Every pass then stores its residual.
    """

    conditional: tuple[int, ...] = ()
    unconditional: tuple[int, ...] = ()
    is_measured: bool = False

    def is_skipped(self, step: int, kind: str) -> bool:
        """Return whether the pass of this `kind` is skipped in this step."""
        return step in (self.unconditional if kind == "unconditional" else self.conditional)

    def stores_residual(self, step: int, kind: str) -> bool:
        """Return whether this pass must store its residual for the next step."""
        return self.is_measured or self.is_skipped(step + 1, kind)

    def count(self, steps: range) -> int:
        """Count the conditional and unconditional passes that are skipped in these steps."""
        return sum(step in steps for step in (*self.conditional, *self.unconditional))


def describe_skipped_passes(skipped: int, *, computed: int) -> str | None:
    """Return text for a receipt, such as "12 of 60 passes", or None if no pass was skipped."""
    return f"{skipped} of {skipped + computed} passes" if skipped else None
