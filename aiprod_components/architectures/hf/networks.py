"""Load networks, tokenizers and single tensors from a diffusers folder.

The network classes come from the libraries diffusers and transformers, or from a plugin. Code and pickles in a model's folder are never
executed, whatever the folder's configs ask for.
"""

import re
from collections.abc import Collection, Iterable, Iterator, Mapping
from contextlib import contextmanager
from functools import partial
from importlib import import_module
from pathlib import Path
from typing import Any

import torch
from torch import Tensor, nn

from aiprod_components.architectures.hf.folder import open_weights, weight_files, weight_variant
from aiprod_components.architectures.hf.plugin_classes import PLUGIN_LIBRARY
from aiprod_components.declarations import load_code
from aiprod_components.errors import CheckpointError
from aiprod_components.models.text.tokenizer_files import read_tokenizer
from aiprod_components.plugins.entry_points import load_plugin

# Matches the weights of the gate layers that Video Sparse Attention adds. Dense attention does not use these layers,
# so problems with their weights are ignored.
UNUSED_GATE_LAYERS = re.compile(r"\.to_gate_compress\.")
# The libraries load a checkpoint even if its weights do not fit, and only return lists of the problems.
# For each such list, this is the message of the error that `load_network` raises. {name} is a weight's name.
LOAD_ERRORS = {
    "missing_keys": "lacks {name}, which would be random numbers",
    "unexpected_keys": "holds {name}, for which its config.json has no place",
    "mismatched_keys": "holds {name} in another shape than its config.json says",
}


def network_class(library: str, name: str) -> Any:
    """Import a class by the library and class name that `model_index.json` gives.

    A `library` other than diffusers and transformers is a module of `diffusers.pipelines`, such as "ltx2", or a plugin.
    """
    if library.startswith(PLUGIN_LIBRARY):
        return load_code(load_plugin(library.removeprefix(PLUGIN_LIBRARY)).classes[name])
    if library == "ltx2" and hasattr(import_module("diffusers"), name):  # diffusers 0.44 warns on imports from `pipelines.ltx2`
        library = "diffusers"
    module = library if library in ("diffusers", "transformers") else f"diffusers.pipelines.{library}"
    return getattr(import_module(module), name)


def attention_of(kind: Any) -> str:
    """Return the attention implementation that transformers uses by default for a class.

    Callers pass it explicitly. Otherwise a model's config could name an implementation that transformers would download and run.
    """
    return "sdpa" if kind._supports_sdpa else "eager"  # transformers has no public attribute for this


def load_network(
    path: Path,
    kind: tuple[str, str],
    *,
    dtype: torch.dtype,
    used_submodule: str | None = None,
    given: tuple[Path, Mapping[str, Tensor]] | None = None,
) -> nn.Module:
    """Load a network for inference. Raises CheckpointError when weights are missing or do not fit.

    `path` is the network's folder, and `kind` is (library, class name). If `used_submodule` names a submodule, only that
    submodule's weights must be complete.

    A transformers network can also be loaded from a single file. Then `path` is that file, and `given` is the pair
    (folder with the network's config, tensors read from the file).
    """
    library, name = kind
    with load_errors(path):
        model_class = network_class(library, name)
        options: dict[str, Any] = {}
        if library == "transformers":
            options |= {"attn_implementation": attention_of(model_class), "trust_remote_code": False}
        if given is None:
            for file in weight_files(path):
                open_weights(file).check_gaps()
            options |= {"variant": weight_variant(path), "use_safetensors": True, "disable_mmap": True}
        else:
            options |= {"config": model_class.config_class.from_pretrained(given[0], local_files_only=True), "state_dict": given[1]}
        network, report = model_class.from_pretrained(
            None if given else path, dtype=dtype, local_files_only=True, output_loading_info=True, **options
        )
    for key, error in LOAD_ERRORS.items():
        if names := _relevant(report[key], used_submodule=used_submodule):
            more = f" and {len(names) - 1} more" if len(names) > 1 else ""
            raise CheckpointError(
                f"{path} {error.format(name=names[0] + more)}; fetch its weights and its config.json again, from one checkpoint"
            )
    return network.eval().requires_grad_(False)


def seed_noise(network: nn.Module) -> nn.Module:
    """Give each block of an LTX VAE with `decoder_inject_noise` a seed. They would draw from the process's generator, anew for each run."""

    def seed(number: int, block: nn.Module, args: tuple[Any, ...]) -> tuple[Any, ...]:
        inputs, temb, _, *more = args
        return inputs, temb, torch.Generator(inputs.device).manual_seed(number), *more

    for number, block in enumerate(each for each in network.modules() if getattr(each, "per_channel_scale1", None) is not None):
        block.register_forward_pre_hook(partial(seed, number))
    return network


def load_tokenizer(path: Path) -> Any:
    """Load a tokenizer. Raises CheckpointError when the folder has none, or it is damaged."""
    with load_errors(path):
        return read_tokenizer(path)


def read_tensors(path: Path, names: Collection[str]) -> dict[str, Tensor]:
    """Read some tensors of a part's weights. Raises CheckpointError when one is missing."""
    found: dict[str, Tensor] = {}
    for file in weight_files(path):
        tensors = open_weights(file)
        found |= {name: tensors.read(name) for name in names if name in tensors.entries}
    if missing := next((name for name in names if name not in found), None):
        raise CheckpointError(f"{path} has no {missing}; fetch the folder {path.name} of this checkpoint again")
    return found


def _relevant(reported: Iterable[Any], *, used_submodule: str | None) -> list[str]:
    """Return the reported names that results depend on. For other shapes the report holds tuples that begin with the name."""
    names = sorted(each if isinstance(each, str) else each[0] for each in reported)
    return [name for name in names if (used_submodule is None or used_submodule in name.split(".")) and not UNUSED_GATE_LAYERS.search(name)]


@contextmanager
def load_errors(path: Path) -> Iterator[None]:
    """Raise CheckpointError for what a library raises while it loads `path`."""
    try:
        yield
    except MemoryError, CheckpointError:
        raise
    except Exception as error:  # the libraries raise anything for a folder that they do not understand
        reason = " ".join(str(error).split())[:400] or type(error).__name__
        raise CheckpointError(f"{path} cannot be loaded ({reason}); fetch the folder {path.name} of this checkpoint again") from error
