"""Translate a LoRA from the layer names of a model's original code to diffusers' names.

Where the original joins several layers into one, such as q, k and v, each of diffusers' layers gets its own rows of
the joined weight.
"""

import re
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace
from itertools import accumulate, pairwise

from aiprod_components.lora.headers import Layer, Layout, Rows
from aiprod_components.lora.layers import Shapes, rename

# The order in which layers are stacked in a joined layer, as name patterns: q, k, v, and then any other ("" matches
# all).
STACKING_ORDER = (r"_q(_proj)?$", r"_k(_proj)?$", r"_v(_proj)?$", "")


@dataclass(frozen=True)
class OriginalNames:
    """How a model's original layers differ from diffusers'.

    - `replacements`: regex replacements, in order, that turn diffusers' names into the original ones. Layers that end up with the same name
      are one layer in the original, stacked by rows.
    - `swapped`: a regex for the original layers whose upper and lower halves of rows are swapped, compared with diffusers.
    - `by_head`: a regex that recognizes, by their tensor names, the LoRA files that interleave q, k and v head by head.
    """

    replacements: Mapping[str, str]
    swapped: str | None = None
    by_head: str | None = None

    def layers(self, known: Shapes) -> dict[str, list[str]]:
        """Map each original layer name to the diffusers layers that it stands for. `known` has diffusers' layers by name."""
        found = dict[str, list[str]]()
        in_stacking_order = dict.fromkeys(name for pattern in STACKING_ORDER for name in known if re.search(pattern, name))
        for name in in_stacking_order:
            if (original := rename(name, self.replacements)) != name:
                found.setdefault(original, []).append(name)
        return found

    def translate(self, layout: Layout, *, known: Shapes, stored: Shapes) -> Layout:
        """Return a LoRA's layout under diffusers' names. `stored` has the shapes of the file's tensors."""
        originals = self.layers(known)
        layers = dict[str, Layer]()
        skipped = [*layout.skipped]
        for name, layer in layout.layers.items():
            parts = originals.get(name, [name])
            if (rows := self._rows(name, layer, parts, known)) is None:
                layers[parts[0]] = layer
                continue
            keys = dict(layer.keys)
            if "magnitude" in keys and stored[keys["magnitude"]][0] == 1:  # DoRA magnitudes per column span all the joined layers
                skipped.append(keys.pop("magnitude"))
            for part, part_rows in zip(parts, rows, strict=True):
                layers[part] = replace(layer, shape=(known[part][0], *layer.shape[1:]), keys=keys, rows=part_rows)
        return Layout(layers, tuple(skipped))

    def _rows(self, name: str, layer: Layer, parts: Sequence[str], known: Shapes) -> Sequence[Rows] | None:
        """Return each part's rows of a file's layer. None: the layer stays as it is, and is refused if its shape does not fit."""
        ends = [*accumulate(known.get(part, (0,))[0] for part in parts)]
        count = layer.shape[0]
        if ends[-1] != count:
            return None
        if self.swapped and re.search(self.swapped, name):
            return [[*range(count // 2, count), *range(count // 2)]]
        if len(parts) == 1:
            return None
        if self.by_head and any(re.search(self.by_head, key) for key in layer.keys.values()):
            (width,) = known[parts[0].replace("to_q", "norm_q")]
            return [[row for row in range(count) if row // width % len(parts) == number] for number in range(len(parts))]
        return [slice(begin, end) for begin, end in pairwise([0, *ends])]


NO_OTHER_NAMES = OriginalNames({})
