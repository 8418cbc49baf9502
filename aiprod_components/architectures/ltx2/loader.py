"""Load LTX-2's transformer in the configured precision, optionally with a LoRA fused into its weights."""

from dataclasses import replace

import torch
from torch import nn

from aiprod_components.architectures.hf.fusion import Fusion
from aiprod_components.architectures.hf.placement import check_device
from aiprod_components.architectures.hf.weights.conversion import Conversion
from aiprod_components.architectures.ltx2.family import LTX2Family
from aiprod_components.files.digests import digest_of_file
from aiprod_components.lora.description import lora_errors
from aiprod_components.lora.files import build_lora
from aiprod_components.lora.headers import read_alphas
from aiprod_components.lora.weight_changes import LowRank
from aiprod_components.models.tensor_file import TensorFile


def load_transformer(family: LTX2Family, name: str, *, lora: str | None, device: torch.device) -> tuple[nn.Module, bool]:
    """Load the transformer from the subfolder `name` into RAM. Return it, and whether the LoRA named `lora` was fused into it.

    The fusion is computed on `device`. A LoRA is not fused if the weights stay quantized. Neither is it fused if any
    of its layers has other tensors than the two low-rank matrices, `down` and `up`.
    """
    check_device(family.options, device)
    fusion = None
    if lora is not None and not family.is_quantized(name):
        fusion = _open_fusion(family, lora, device)
    transformer = family.load(name, conversion=Conversion(family.options.precision, fusion))
    return transformer, fusion is not None


def _open_fusion(family: LTX2Family, name: str, device: torch.device) -> Fusion | None:
    """Open the LoRA `name` for fusing. Return None unless each of its layers has exactly the matrices `down` and `up`.

    The LoRA is read layer by layer, because LTX-2's distilled LoRA has 8 GB.
    """
    file = family.lora(name)
    path = file.fetch()
    with lora_errors(file):
        tensors = TensorFile(path)
        layout = family.read_lora(path)  # which tensors of the file belong to which layer
        alphas = read_alphas(tensors)  # the numbers that scale each layer's update
    if any(set(layer.keys) != {"down", "up"} for layer in layout.layers.values()):
        return None

    def read(layer: str) -> LowRank:
        one_layer = replace(layout, layers={layer: layout.layers[layer]})
        with lora_errors(file):
            return build_lora(one_layer, tensors.read, alphas, path).factors[layer]

    # Fused weights are cached, so the cache key must identify the LoRA. The key has two parts.
    # The first is the LoRA's pinned name on the hub, or else the file's digest.
    file_id = family.hub_names.get(file.path) or digest_of_file(path)
    # The second is the alphas from the LoRA's config, which may be a separate file that the digest does not cover.
    # `alphas.own` has the alphas that are tensors in the LoRA's file, so the first part covers them already.
    config_alphas = replace(alphas, own={})
    return Fusion(layout.layers.keys(), read, device, lora_id=f"{file_id} {config_alphas}")
