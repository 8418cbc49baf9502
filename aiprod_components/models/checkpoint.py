"""Save and load a network: NAME.safetensors for its weights, NAME.json for its config."""

import json
import shutil
from dataclasses import asdict
from pathlib import Path
from typing import Any, TypeVar

import torch
from safetensors import SafetensorError
from safetensors.torch import load_file, save_file
from torch import Tensor, nn
from torch.overrides import TorchFunctionMode

from aiprod_components.errors import CheckpointError
from aiprod_components.models.configs import read_config

M = TypeVar("M", bound=nn.Module)


def save_model(model: nn.Module, path: Path, *, dtype: torch.dtype = torch.float32) -> None:
    """Write `path`.safetensors and `path`.json, with floating-point tensors stored as `dtype`."""
    path.parent.mkdir(parents=True, exist_ok=True)
    # Copies, since safetensors refuses tied weights.
    tensors = {
        name: t.to("cpu", dtype if t.is_floating_point() else t.dtype, copy=True).contiguous() for name, t in model.state_dict().items()
    }
    config: Any = model.config
    weights, description = path.with_suffix(".safetensors"), path.with_suffix(".json")
    save_file(tensors, weights)
    description.write_text(json.dumps({"model": type(model).__name__, "config": asdict(config)}, indent=2) + "\n")
    shutil.copymode(description, weights)  # safetensors lets only the owner read its files, and a server may be another user


class _WithoutDraws(TorchFunctionMode):
    """Leaves new weights as they are: those of a file replace them, and random ones take longer, and as much memory again."""

    DRAWS: frozenset[Any] = frozenset({Tensor.normal_, Tensor.uniform_, nn.init.normal_, nn.init.uniform_, nn.init.kaiming_uniform_})

    def __torch_function__(self, func: Any, types: Any, args: Any = (), kwargs: Any = None) -> Any:
        given: dict[str, Any] = kwargs or {}
        return (*args, *given.values())[0] if func in self.DRAWS else func(*args, **given)


def load_model(model_class: type[M], config_class: type, path: Path) -> M:
    """Load a network that `save_model` wrote, in float32, for inference.

    Raises CheckpointError, naming file and way out, when a file is missing or truncated, or describes another model.
    """
    weights, description = path.with_suffix(".safetensors"), path.with_suffix(".json")
    for file in (weights, description):
        if not file.is_file():
            raise CheckpointError(f"{file} does not exist; train it with `python -m aiprod_components.training` or name another folder")
    config = read_config(config_class, description)
    with _WithoutDraws():
        model = model_class(config)
    try:
        tensors = load_file(weights)
    except (SafetensorError, OSError) as error:
        raise CheckpointError(f"{weights} is not a whole safetensors file ({error}); copy it again") from error
    try:
        model.load_state_dict(tensors)  # converts each to the type of its weight
    except RuntimeError as error:
        raise CheckpointError(f"{weights} does not fit {description}: {error}") from error
    return model.eval().requires_grad_(False)
