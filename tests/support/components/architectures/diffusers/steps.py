"""Observe and store the steps of a denoiser."""

from deployments.messages.envelope import Envelope
from deployments.messages.step_file import from_bytes, to_bytes

ROUNDING = 1e-4  # of float32, where a batch sums in another order; the steps amplify it


def stored(kept):
    return from_bytes(to_bytes(Envelope.of(kept, receipts=()))).open()


def passes_through(denoiser):
    """Return a list that gets the number of rows of each pass."""
    rows = []
    for module in denoiser._transformers.modules.values():
        module.register_forward_hook(lambda _, __, made: rows.append(len(made.sample)))
    return rows
