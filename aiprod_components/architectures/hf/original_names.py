"""a LoRA in the names of a model's original code -> diffusers' layers, each with its rows of the file's layer"""

import re
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace
from itertools import accumulate, pairwise

from aiprod_components.lora.headers import Layer, Layout, Rows
from aiprod_components.lora.layers import Shapes, rename

JOINED = (r"_q(_proj)?$", r"_k(_proj)?$", r"_v(_proj)?$", "")  # the order of diffusers' layers within a joined one


@dataclass(frozen=True)
class OriginalNames:
    """How a model's original code differs from diffusers'.

    replacements  parts of diffusers' names -> the original ones, in order. Layers that get one name are one there, joined by rows
    swapped       matches the original layers whose two halves of rows are in the other order
    by_head       matches the keys of trainers in whose files q, k and v alternate head by head
    """

    replacements: Mapping[str, str]
    swapped: str | None = None
    by_head: str | None = None

    def layers(self, known: Shapes) -> dict[str, list[str]]:
        """Return for each original name the layers of a network that it stands for."""
        found = dict[str, list[str]]()
        for name in dict.fromkeys(name for end in JOINED for name in known if re.search(end, name)):
            if (own := rename(name, self.replacements)) != name:
                found.setdefault(own, []).append(name)
        return found

    def translate(self, layout: Layout, *, known: Shapes, stored: Shapes) -> Layout:
        """Return a layout by diffusers' names. `stored` are the shapes of the file's tensors."""
        originals = self.layers(known)
        layers, skipped = dict[str, Layer](), [*layout.skipped]
        for name, layer in layout.layers.items():
            parts = originals.get(name, [name])
            if (rows := self._rows(name, layer, parts, known)) is None:
                layers[parts[0]] = layer
                continue
            keys = dict(layer.keys)
            if "magnitude" in keys and stored[keys["magnitude"]][0] == 1:  # lengths of columns, which span all the parts
                skipped.append(keys.pop("magnitude"))
            for part, own in zip(parts, rows, strict=True):
                layers[part] = replace(layer, shape=(known[part][0], *layer.shape[1:]), keys=keys, rows=own)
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
