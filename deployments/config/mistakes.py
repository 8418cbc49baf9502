"""Define `Mistake`, with which the checks of serve_config.yaml report a wrong option to the operator."""

from typing import NamedTuple


class Mistake(NamedTuple):
    """A mistake in a config. `option` is a path such as `miniature.denoiser.num_replicas`, and `message` is the full text."""

    option: str  # empty if the mistake concerns the whole file
    message: str


def mistake(option: str, predicate: str) -> Mistake:
    """Return a mistake whose message continues the option's path as one sentence: "a.b is 0; set 1"."""
    return Mistake(option, f"{option} {predicate}")


def mistake_in(option: str, problem: str) -> Mistake:
    """Return a mistake whose message is the option's path, a colon, and the problem: "a.b: the file is missing"."""
    return Mistake(option, f"{option}: {problem}")
