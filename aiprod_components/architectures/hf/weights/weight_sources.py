"""Open a network's weight files lazily, so that its weights can be read one at a time.

The network is built without weights, and each weight is paired with the stored tensor that will fill it.
`conversion.py` then reads and converts the weights one by one. The loaders of diffusers and transformers convert all
weights at once. Those loaders are still used in two cases: when a file's tensors need more than renaming, and to
explain why a file does not fit the network.

A part is one component of a model folder, such as `transformer`.
"""

import logging
import re
from collections import Counter
from collections.abc import Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Protocol

import torch
from torch import Tensor, nn

from aiprod_components.architectures.hf.folder import open_weights, weight_files
from aiprod_components.architectures.hf.networks import UNUSED_GATE_LAYERS, load_errors, load_network, network_class
from aiprod_components.architectures.hf.outline import build_network
from aiprod_components.architectures.hf.weights.quantized_weights import QuantizedWeight
from aiprod_components.models.lazy_tensors import LazyTensor, as_lazy, open_lazily

logger = logging.getLogger(__name__)

IN_A_BLOCK = re.compile(r"\.\d+\.")  # matches the names of weights inside numbered blocks


class Extension(Protocol):
    """Extra linear layers that a checkpoint has, but the network's class lacks."""

    def add_for_loading[T: Tensor](self, network: nn.Module, stored: Mapping[str, T]) -> dict[str, T]:
        """Add the layers to `network`, which has no weights yet. Raises CheckpointError.

        Return the checkpoint's tensors (`stored`) under the names that the network uses.
        """
        ...


@dataclass(frozen=True)
class LazyNetwork:
    """A network whose weights are not read yet. `tensors` maps a weight's name to the stored tensor that will fill it."""

    network: nn.Module
    tensors: Mapping[str, LazyTensor]


def open_network(
    part: Path, kind: tuple[str, str], *, dtype: torch.dtype, used_submodule: str | None = None, extension: Extension | None = None
) -> LazyNetwork:
    """Open the network in the folder `part`. Raises CheckpointError.

    `kind` is the network's library and class name, such as `("diffusers", "AutoencoderKL")`.
    If `used_submodule` names a submodule, only that submodule's weights must be complete.
    """
    tensors = {key: tensor for file in weight_files(part) for key, tensor in open_lazily(open_weights(file)).items()}
    if kind[0] == "transformers":
        return open_encoder(tensors, part, kind, path=part, dtype=dtype, used_submodule=used_submodule)
    network = build_empty(part, kind, dtype=dtype)
    if extension is not None:
        tensors = extension.add_for_loading(network, tensors)
    # If the tensors' names or shapes do not match the network, fall back to diffusers' own loader.
    return _match_by_names(tensors, network, dtype=dtype) or as_lazy_network(
        load_network(part, kind, dtype=dtype, used_submodule=used_submodule)
    )


def as_lazy_network(network: nn.Module) -> LazyNetwork:
    """Wrap a network that a library has loaded, so that it is converted like the others."""
    return LazyNetwork(network, {name: as_lazy(weight.detach()) for name, weight in network.named_parameters()})


def build_empty(part: Path, kind: tuple[str, str], *, dtype: torch.dtype) -> Any:
    """Build a network with its buffers, and its weights on the meta device. Raises CheckpointError."""
    from accelerate import init_empty_weights
    from diffusers.models.modeling_utils import no_init_weights

    with load_errors(part), init_empty_weights(), no_init_weights():
        return build_network(*kind, folder=part, dtype=dtype)


def open_encoder(
    tensors: Mapping[str, LazyTensor], part: Path, kind: tuple[str, str], *, path: Path, dtype: torch.dtype, used_submodule: str | None
) -> LazyNetwork:
    """Open a network of transformers with the config in `part`. `path` is named in errors. Raises CheckpointError."""
    if unread := _match_encoder(tensors, part, kind, path=path, dtype=dtype, used_submodule=used_submodule):
        return unread
    if any(isinstance(tensor, QuantizedWeight) for tensor in tensors.values()):
        logger.warning("%s does not stay quantized: transformers skips or rearranges some of its tensors", path)
    made = network_class(*kind)
    wide = [*(made._keep_in_fp32_modules or ()), *(made._keep_in_fp32_modules_strict or ())]  # the declarations have no public names
    whole: dict[str, Tensor] = {}
    for key, tensor in tensors.items():
        is_cast = tensor.ndim > 1 and tensor.is_floating_point() and not any(name in key for name in wide)
        whole[key] = tensor.load(dtype if is_cast else tensor.dtype)
    return as_lazy_network(load_network(path, kind, dtype=dtype, used_submodule=used_submodule, given=(part, whole)))


def _match_encoder(
    tensors: Mapping[str, LazyTensor], part: Path, kind: tuple[str, str], *, path: Path, dtype: torch.dtype, used_submodule: str | None
) -> LazyNetwork | None:
    """Have transformers load placeholders, and see under which names they arrive. None: not all did.

    Placeholders are never written, so they take no memory.
    """
    # The library compares the numbers of embeddings and heads, to decide whether it ties them.
    shapes = Counter(tensor.shape for key, tensor in tensors.items() if not IN_A_BLOCK.search(key))
    given: dict[str, Tensor] = {}
    waiting: dict[object, LazyTensor] = {}
    for key, tensor in tensors.items():
        if tensor.ndim < 2 or not tensor.is_floating_point():
            given[key] = tensor.load(tensor.dtype)
        elif shapes[tensor.shape] > 1 and not IN_A_BLOCK.search(key):
            given[key] = tensor.load(dtype)
        else:
            given[key] = torch.empty(tensor.shape, dtype=dtype)
            waiting[_identity(given[key])] = tensor
    network = load_network(path, kind, dtype=dtype, used_submodule=used_submodule, given=(part, dict(given)))
    arrived = {name: _identity(weight) for name, weight in network.named_parameters()}
    if waiting.keys() - arrived.values():
        return None
    return LazyNetwork(network, {name: waiting[each] for name, each in arrived.items() if each in waiting})


def _identity(tensor: Tensor) -> object:
    return tensor.data_ptr(), tensor.shape, tensor.stride()


def _match_by_names(tensors: Mapping[str, LazyTensor], network: Any, *, dtype: torch.dtype) -> LazyNetwork | None:
    """Pair a network of diffusers with its tensors. None: they have other names or shapes."""
    expected = network.state_dict(keep_vars=True)
    ignored = (UNUSED_GATE_LAYERS, *(network._keys_to_ignore_on_load_unexpected or ()))  # the declarations have no public names
    if any(key not in tensors or tensors[key].shape != weight.shape for key, weight in expected.items()):
        return None
    if not all(any(re.search(pattern, key) for pattern in ignored) for key in tensors.keys() - expected.keys()):
        return None
    for key, weight in expected.items():
        if tensors[key].is_floating_point():  # as diffusers loads them, whichever dtype their class gave them
            is_wide = not set(key.split(".")).isdisjoint(network._keep_in_fp32_modules or ())
            weight.data = weight.data.to(torch.float32 if is_wide else dtype)
    return LazyNetwork(network, {key: tensors[key] for key in expected})
