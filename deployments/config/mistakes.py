"""Define what the checks of serve_config.yaml yield."""

from typing import NamedTuple


class Mistake(NamedTuple):
    """A mistake in a config: the path of its option, as in `miniature.denoiser.num_replicas`, and the whole message."""

    option: str  # empty if it is about the whole file
    message: str


def mistake(option: str, predicate: str) -> Mistake:
    """Return a mistake whose message is a sentence with the option as its subject."""
    return Mistake(option, f"{option} {predicate}")


def mistake_in(option: str, problem: str) -> Mistake:
    """Return a mistake whose message has the option before a sentence of its own."""
    return Mistake(option, f"{option}: {problem}")
