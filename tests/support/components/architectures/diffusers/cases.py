"""Choose the models that a test runs with."""

from collections import defaultdict
from collections.abc import Iterable
from typing import Any

from testbed.models.tiny_diffusers import MODELS, VARIANTS
from tests.support.parameters import slow_but

# Models whose names begin alike share a class of transformers. The first match counts.
CLASSES = ("wan-vace", "wan", "hunyuan", "z-image", "flux-2", "flux", "ltx-video", "skyreels", "cogvideox", "kandinsky")


def one_of_each_class(*quick: str, turn: int, of: Iterable[str] = MODELS | VARIANTS) -> list[Any]:
    """Return the quick models, and as slow cases one model of each other class of transformers.

    Tests with different turns get different models of a class.
    """
    classes = defaultdict[str, list[str]](list)
    for name in of:
        classes[next(filter(name.startswith, CLASSES), name)].append(name)
    others = [names[turn % len(names)] for names in classes.values() if set(quick).isdisjoint(names)]
    return slow_but([*quick, *others], *quick)
