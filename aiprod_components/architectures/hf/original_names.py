"""Translate a LoRA from the layer names of a model's original code to diffusers' names.

The original code may have one "joined" layer, such as `qkv`, where diffusers has several: `to_q`, `to_k` and `to_v`.
Each of diffusers' layers then gets its own rows of the joined layer's weight.
"""

import re
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace
from itertools import accumulate, pairwise

from aiprod_components.lora.headers import Layer, Layout, Rows
from aiprod_components.lora.layers import Shapes, rename

# Patterns of diffusers' layer names, in the order in which a joined layer stacks their rows: q, k, v, and then the rest.
# The empty pattern matches every name.
STACKING_ORDER = (r"_q(_proj)?$", r"_k(_proj)?$", r"_v(_proj)?$", "")


@dataclass(frozen=True)
class OriginalNames:
    """Describes how the layers of a model's original code differ from diffusers' layers.

    - `replacements`: regex replacements that turn diffusers' names into the original names. They are applied in order.
      Layers that end up with the same name form one joined layer.
    - `swapped_halves`: a regex for the names of original layers whose two halves of rows are in the opposite order to diffusers'.
    - `ordered_by_head`: some LoRA files order a joined layer's rows by attention head: q, k and v of the first head, then of the
      second, and so on. This regex matches the tensor names of such files.
    """

    replacements: Mapping[str, str]
    swapped_halves: str | None = None
    ordered_by_head: str | None = None

    def layers(self, layer_shapes: Shapes) -> dict[str, list[str]]:
        """Map each original layer name to the names of the diffusers layers that it stands for.

        `layer_shapes` has the shape of each diffusers layer's weight, by the layer's name.
        """
        found = dict[str, list[str]]()
        in_stacking_order = dict.fromkeys(name for pattern in STACKING_ORDER for name in layer_shapes if re.search(pattern, name))
        for name in in_stacking_order:
            if (original := rename(name, self.replacements)) != name:
                found.setdefault(original, []).append(name)
        return found

    def translate(self, layout: Layout, *, layer_shapes: Shapes, file_shapes: Shapes) -> Layout:
        """Return `layout`, the list of layers that a LoRA file changes, under diffusers' names.

        `layer_shapes` has the shapes of the diffusers layers' weights. `file_shapes` has the shapes of the file's tensors.
        """
        originals = self.layers(layer_shapes)
        layers = dict[str, Layer]()
        skipped = [*layout.skipped]
        for name, layer in layout.layers.items():
            parts = originals.get(name, [name])
            if (rows := self._rows(name, layer, parts, layer_shapes)) is None:
                layers[parts[0]] = layer
                continue
            keys = dict(layer.keys)
            # A DoRA magnitude with one value per column applies to the joined layer as a whole, and cannot be split by rows.
            if "magnitude" in keys and file_shapes[keys["magnitude"]][0] == 1:
                skipped.append(keys.pop("magnitude"))
            for part, part_rows in zip(parts, rows, strict=True):
                layers[part] = replace(layer, shape=(layer_shapes[part][0], *layer.shape[1:]), keys=keys, rows=part_rows)
        return Layout(layers, tuple(skipped))

    def _rows(self, name: str, layer: Layer, parts: Sequence[str], layer_shapes: Shapes) -> Sequence[Rows] | None:
        """Return each part's rows of a file's layer. None: the layer stays as it is, and is refused if its shape does not fit."""
        ends = [*accumulate(layer_shapes.get(part, (0,))[0] for part in parts)]
        count = layer.shape[0]
        if ends[-1] != count:
            return None
        if self.swapped_halves and re.search(self.swapped_halves, name):
            return [[*range(count // 2, count), *range(count // 2)]]
        if len(parts) == 1:
            return None
        if self.ordered_by_head and any(re.search(self.ordered_by_head, key) for key in layer.keys.values()):
            (width,) = layer_shapes[parts[0].replace("to_q", "norm_q")]
            return [[row for row in range(count) if row // width % len(parts) == number] for number in range(len(parts))]
        return [slice(begin, end) for begin, end in pairwise([0, *ends])]


NO_OTHER_NAMES = OriginalNames({})
