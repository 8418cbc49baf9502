"""Parse and validate a LoRA file from its header alone: which layers it changes, in which shapes, and how strongly.

A tensor's key consists of a prefix, a layer's name, and a suffix that gives the tensor's role, such as the `down`
factor. In `transformer.blocks.0.attn.q.lora_A.weight`, the layer is `blocks.0.attn.q`, and `lora_A` means `down`.

A layer's change is scaled by alpha / rank. Alphas may be stored as tensors, as fields of the header, or in PEFT's config.
That config is in the header, or in a JSON file beside the LoRA file.

Requests are planned in processes without torch, and planning uses this module. So do not import torch here.
"""

import json
import math
import re
from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from aiprod_components.errors import CheckpointError
from aiprod_components.files.config_files import read_json
from aiprod_components.files.file_changes import truncated_file_error
from aiprod_components.files.presence import is_file
from aiprod_components.lora.layers import LayerNames, Shape, Shapes, is_of_other_part
from aiprod_components.models.tensor_file import TensorFile

# The usual prefixes of keys. They are stripped for messages, and before a name is matched with the patterns in PEFT's
# config. The list need not be complete: `LayerNames` finds a layer behind any prefix.
PREFIXES = re.compile(r"^(base_model\.model\.|transformer\.|pipe\.dit\.|(model\.)?diffusion_model\.)+")
# Maps each key suffix, as the various trainers spell it, to its role. "magnitude" is DoRA's magnitude vector. "diff" is
# added to the whole weight, and "bias" to the bias. "w1", "w2" and their "_a" and "_b" parts are LoKr's factors.
ROLES = {
    **dict.fromkeys(("lora_A", "lora.down", "lora_down", "lora_linear_layer.down"), "down"),
    **dict.fromkeys(("lora_B", "lora.up", "lora_up", "lora_linear_layer.up"), "up"),
    **dict.fromkeys(("dora_scale", "lora_magnitude_vector", "magnitude"), "magnitude"),
    **dict.fromkeys(("diff", "diff_m", "w_norm"), "diff"),
    **dict.fromkeys(("diff_b", "lora_B.bias", "b_norm"), "bias"),
    **{f"lokr_{factor}": factor for factor in ("w1", "w1_a", "w1_b", "w2", "w2_a", "w2_b")},
    **dict.fromkeys(("alpha", "lora_alpha"), "alpha"),
    "lora_rank": "rank",  # redundant with the factors' shapes
}
SCALAR_ROLES = ("alpha", "rank")  # roles that are scalars, not weight changes
PLAIN_ROLES = ("down", "up", *SCALAR_ROLES)  # the roles of a plain low-rank LoRA
ADAPTER = r"(\.(?P<adapter>(?!weight$|bias$)[^.]+))?"  # matches PEFT's optional adapter name in a key, such as `.default`
# Splits a key into LAYER.SUFFIX[.ADAPTER][.weight]. The group `role` has the suffix, which is a key of ROLES.
KEY = re.compile(rf"(?P<layer>.+)\.(?P<role>{'|'.join(map(re.escape, ROLES))}){ADAPTER}(\.weight)?")
# Header fields with an alpha for the whole file. kohya's `ss_network_alpha` is deliberately missing. kohya's files
# have an alpha tensor per layer. A converter may multiply these alphas into the factors, and still leave the field in the
# header. Reading the field would then apply alpha twice.
ALPHA_FIELDS = ("lora_alpha", "alpha", "network_alpha")
CONFIG_KEY = "lora_adapter_metadata"  # the header field in which diffusers stores PEFT's config

Rows = slice | list[int]  # selects rows of a tensor


@dataclass(frozen=True)
class Layer:
    """One layer of a LoRA file: its name in the file, the shape of the weight that it changes, and its tensors' keys by role."""

    name: str
    shape: Shape
    keys: Mapping[str, str]
    # The rows of the file's tensors that belong to the network's layer; None: all rows. This is set if the file has one
    # fused layer for several of the network's layers (such as q, k and v), or has the rows in another order.
    rows: Rows | None = None


@dataclass(frozen=True)
class Layout:
    """Holds the `layers` that a file changes, keyed by their names in the network.

    `skipped` lists the file's layers that are not applied, by their names in the file.
    """

    layers: Mapping[str, Layer]
    skipped: tuple[str, ...] = ()

    @property
    def shapes(self) -> Shapes:
        return {name: layer.shape for name, layer in self.layers.items()}


def read_layout(path: Path, naming: LayerNames | None = None) -> Layout:
    """Read what a file changes. Raises CheckpointError unless it is a LoRA."""
    file = TensorFile(path)
    read_alphas(file)
    return layout_of(file.shapes, path, naming)


def read_metadata(path: Path) -> dict[str, str]:
    """Read the metadata in the header. Raises CheckpointError when the file is not a whole safetensors file."""
    return TensorFile(path).metadata


def layout_of(tensors: Shapes, path: Path, naming: LayerNames | None = None) -> Layout:
    """Sort the tensors of a file by the network's layers. Without `naming`, names stay and only pairs are read.

    Raises CheckpointError for a tensor of no known role, and for those that do not match each other.
    """
    found, skipped = _sort_keys(tensors, path, naming)
    layers: list[Layer] = []
    for name, keys in found.items():
        if (shape := _changed_shape({role: tensors[key] for role, key in keys.items()})) is not None:
            layers.append(Layer(name, shape, keys))
        elif naming is not None and is_of_other_part(name):
            skipped.append(name)
        else:
            raise CheckpointError(f"{path}: the factors of {name} do not match each other")
    names = {name: name for name in found} if naming is None else naming.find({layer.name: layer.shape for layer in layers})
    used = {own: layer for layer in layers if (own := names[layer.name]) is not None}
    used_names = {layer.name for layer in used.values()}  # of two names for one layer, the last
    skipped += [layer.name for layer in layers if layer.name not in used_names]
    if not used and skipped:
        raise CheckpointError(f"{path} changes only layers that take no LoRAs here, such as {skipped[0]}; name one of the transformer")
    if not used:
        raise CheckpointError(f"{path} contains no LoRA factors")
    if naming is not None and naming.is_low_rank_only:
        _check_pairs(used.values(), path)
    return Layout(used, tuple(skipped))


def _sort_keys(tensors: Shapes, path: Path, naming: LayerNames | None) -> tuple[dict[str, dict[str, str]], list[str]]:
    """Return the keys of each layer by their roles, and the keys of no known role that are skipped."""
    found = dict[str, dict[str, str]]()
    skipped = list[str]()
    adapters = set[str]()
    for key in tensors:
        match = KEY.fullmatch(PREFIXES.sub("", key))
        if match is None and naming is not None and is_of_other_part(key):
            skipped.append(key)
        elif match is None or (naming is None and ROLES[match["role"]] not in PLAIN_ROLES):
            raise _no_factor(key, path, is_low_rank_only=naming is None or naming.is_low_rank_only)
        elif (role := ROLES[match["role"]]) not in SCALAR_ROLES:
            found.setdefault(match["layer"] + (".modulation" if match["role"] == "diff_m" else ""), {})[role] = key
            adapters.update(filter(None, [match["adapter"]]))
    if len(adapters) > 1:
        raise CheckpointError(f"{path} contains several adapters, {min(adapters)!r} and {max(adapters)!r}; save each as a file of its own")
    return found, skipped


def _check_pairs(layers: Iterable[Layer], path: Path) -> None:
    if other := next((key for layer in layers for role, key in layer.keys.items() if role not in PLAIN_ROLES), None):
        raise _no_factor(other, path, is_low_rank_only=True)


def _no_factor(key: str, path: Path, *, is_low_rank_only: bool) -> CheckpointError:
    kinds = "pairs of low rank" if is_low_rank_only else "LoRA, LoKr, DoRA and differences of weights"
    return CheckpointError(f"{path} contains {key!r}, which is not a LoRA factor; this model takes files with {kinds} alone")


def _changed_shape(parts: Shapes) -> Shape | None:
    """Return the shape of the weight that a layer's tensors change; of a bias alone, its own. None: they do not match."""
    shape = _weight_shape({role: shape for role, shape in parts.items() if role not in ("bias", "magnitude")})
    if set(parts) == {"bias"}:
        shape = parts["bias"]
    if not shape or parts.get("bias", shape[:1]) != shape[:1]:
        return None
    magnitude = parts.get("magnitude")
    return shape if magnitude is None or (len(shape) == 2 and magnitude in (shape[:1], (shape[0], 1), (1, shape[1]))) else None


def _weight_shape(parts: Shapes) -> Shape | None:
    if set(parts) == {"diff"}:
        return parts["diff"]
    if set(parts) == {"down", "up"}:
        return _product(parts["up"], parts["down"])
    first, second = (parts.get(name) or _product(parts.get(f"{name}_a", ()), parts.get(f"{name}_b", ())) for name in ("w1", "w2"))
    return (first[0] * second[0], first[1] * second[1]) if first and second and len(first) == len(second) == 2 else None


def _product(up: Shape, down: Shape) -> Shape | None:
    """Multiply outputs x rank (x 1s) by rank x inputs (x kernel)."""
    fits = len(down) in (2, 4, 5) and len(up) == len(down) and down[0] == up[1] > 0 and set(up[2:]) <= {1}
    return (up[0], *down[1:]) if fits else None


@dataclass(frozen=True)
class Alphas:
    """The alphas that scale a file's factors: by layer, by PEFT's patterns of names, and one for all other layers."""

    own: Mapping[str, float]
    patterns: Mapping[re.Pattern[str], float]
    common: float | None
    rank_stabilized: bool  # alpha / sqrt(rank) (rsLoRA, Kalajdzievski 2023)

    def strength(self, *names: str, rank: int) -> float:
        """Return alpha / rank, or 1 for a layer without alpha. `names` are the file's for the layer, and others that it has."""
        matching = (alpha for pattern, alpha in self.patterns.items() if any(map(pattern.fullmatch, names)))
        alpha = self.own[names[0]] if names[0] in self.own else next(matching, self.common)
        if alpha is None:
            return 1.0
        return alpha / (rank**0.5 if self.rank_stabilized else rank)


def read_alphas(file: TensorFile) -> Alphas:
    """Read alphas from wherever they stand. Raises CheckpointError unless all are finite numbers."""
    matches = {key: match for key in file.entries if (match := KEY.fullmatch(PREFIXES.sub("", key)))}
    roles = {(match["layer"], ROLES[match["role"]]) for match in matches.values()}
    alphas = {key: match["layer"] for key, match in matches.items() if ROLES[match["role"]] == "alpha"}
    # LoKr with two whole matrices uses no alpha, and ai-toolkit writes one that is infinite in float16.
    keys = {key: layer for key, layer in alphas.items() if not {(layer, "w1"), (layer, "w2")} <= roles}
    try:
        own = {layer: float(file.read(key)) for key, layer in keys.items()}
        config = {key.split(".")[-1]: value for key, value in _config(file).items() if not key.startswith("text_encoder")}
        patterns = {_ending(text): float(alpha) for text, alpha in (config.get("alpha_pattern") or {}).items()}
        common = next((float(config[field]) for field in ALPHA_FIELDS if config.get(field) not in (None, "None")), None)
        if not all(map(math.isfinite, (*own.values(), *patterns.values(), common or 0.0))):
            raise ValueError("not a finite number")
    except (ValueError, TypeError, RuntimeError, AttributeError, OverflowError, re.error) as error:
        raise CheckpointError(f"{file.path} has no readable alpha ({error}); save it again") from error
    return Alphas(own, patterns, common, bool(config.get("use_rslora")))


def _ending(text: str) -> re.Pattern[str]:
    """Compile PEFT's pattern, which matches a module's whole name or its last parts."""
    return re.compile(rf"(.*\.)?({PREFIXES.sub('', text)})")


def sidecar_names(stem: str) -> tuple[str, ...]:
    """Return the names of the JSON files that can say more of a LoRA. A later one overrides an earlier one."""
    return (*(["adapter_config.json"] if stem == "adapter_model" else []), f"{stem}.json")


def read_sidecars(path: Path) -> dict[str, Any]:
    """Read the fields of the JSON files beside a LoRA."""
    files = [file for file in map(path.with_name, sidecar_names(path.stem)) if is_file(file)]
    if empty := next((file for file in files if not file.stat().st_size), None):
        raise truncated_file_error(empty, f"{empty.name} is empty", way_out="write its fields, or delete it")
    read = [read_json(file, error_type=CheckpointError) for file in files]
    return {key: value for fields in read if isinstance(fields, dict) for key, value in fields.items()}


def _config(file: TensorFile) -> dict[str, Any]:
    header = file.metadata
    plain = {field: header[field] for field in ALPHA_FIELDS if field in header}
    return read_sidecars(file.path) | plain | dict(json.loads(header.get(CONFIG_KEY) or "{}"))


def find_shape_mismatch(lora_shapes: Shapes, weights: Shapes) -> str | None:
    """Return why a LoRA that changes these shapes does not fit a network with these weights; None when it fits."""
    for module, shape in lora_shapes.items():
        if module not in weights:
            return f"it changes {module}, which this network lacks; name a LoRA that was trained on this model"
        if shape != weights[module][: len(shape)]:
            return f"its {module} is {'x'.join(map(str, shape))}, the network's {'x'.join(map(str, weights[module]))}"
    return None
