"""Save and load a network: NAME.safetensors for its weights, NAME.json for its config."""

import json
import pickle
import shutil
import struct
from collections.abc import Callable, Iterable
from dataclasses import asdict
from pathlib import Path
from typing import Any

import torch
from safetensors.torch import save_file
from torch import Tensor, nn
from torch.overrides import TorchFunctionMode

from aiprod_components.errors import CheckpointError, repair_hint
from aiprod_components.files.presence import is_file
from aiprod_components.models.configs import read_config
from aiprod_components.models.tensor_file import TensorFile
from aiprod_components.models.torch_file import read_torch_file

SelectLayers = Callable[[Any], Iterable[nn.Module]]  # a function that returns some of a network's layers


def save_model(model: nn.Module, path: Path, *, dtype: torch.dtype = torch.float32) -> None:
    """Write `path`.safetensors and `path`.json, with floating-point tensors stored as `dtype`."""
    path.parent.mkdir(parents=True, exist_ok=True)
    # Copy each tensor, because safetensors refuses tensors that share memory, as tied weights do.
    tensors = {
        name: t.to("cpu", dtype if t.is_floating_point() else t.dtype, copy=True).contiguous() for name, t in model.state_dict().items()
    }
    config: Any = model.config
    weights = path.with_suffix(".safetensors")
    description = path.with_suffix(".json")
    save_file(tensors, weights)
    description.write_text(json.dumps({"model": type(model).__name__, "config": asdict(config)}, indent=2) + "\n")
    shutil.copymode(description, weights)  # safetensors makes its file private, but a server may run as another user


def read_state_dict(source: Path) -> dict[str, Tensor]:
    """Read the tensors that `torch.save` wrote, without running any code from the file. Raises CheckpointError."""
    weights = read_weights_only(source)
    if weights is None or not all(isinstance(value, Tensor) for value in weights.values()):
        raise CheckpointError(f"{source} holds something other than weights by their names; save the network's state_dict() alone")
    return weights


def read_weights_only(source: Path) -> dict[str, Any] | None:
    """Read a dict of tensors and plain values that `torch.save` wrote. None: the file holds something else. Raises CheckpointError."""
    try:
        weights: Any = read_torch_file(source)
    except (RuntimeError, EOFError, OSError, struct.error) as error:
        reason = " ".join(str(error).split())[:200] or "it ends early"  # the error's text on one line, cut to 200 characters
        raise CheckpointError(f"{source} is not a whole file of weights ({reason})", hint=repair_hint(source)) from error
    except pickle.UnpicklingError, LookupError, ValueError, TypeError:
        # Do not show torch's message: it advises `weights_only=False`, which would run the file's code.
        return None
    return weights if isinstance(weights, dict) else None


class _SkipRandomInit(TorchFunctionMode):
    """Skips the random initialization of new weights. The file's weights replace them, and it would cost time and memory."""

    RANDOM_INITS: frozenset[Any] = frozenset({Tensor.normal_, Tensor.uniform_, nn.init.normal_, nn.init.uniform_, nn.init.kaiming_uniform_})

    def __torch_function__(self, func: Any, types: Any, args: Any = (), kwargs: Any = None) -> Any:
        given: dict[str, Any] = kwargs or {}
        if func in self.RANDOM_INITS:
            return (*args, *given.values())[0]  # the tensor that would be filled, unchanged
        return func(*args, **given)


def load_model[M: nn.Module](model_class: type[M], config_class: type, path: Path, *, bfloat16_layers: SelectLayers | None = None) -> M:
    """Load a network that `save_model` wrote, for inference: in float32, except for the layers that `bfloat16_layers` selects.

    Raises CheckpointError, naming file and way out, when a file is missing or truncated, or describes another model.
    """
    weights = path.with_suffix(".safetensors")
    description = path.with_suffix(".json")
    for file in (weights, description):
        if not is_file(file):
            raise CheckpointError(f"{file} does not exist; train it by resuming its run with `aiprod train RUN`, or name another folder")
    config = read_config(config_class, description)
    with _SkipRandomInit():
        model = model_class(config)
    tensors = TensorFile(weights)
    for weight in nn.ModuleList(bfloat16_layers(model) if bfloat16_layers else ()).parameters():
        weight.data = torch.empty_like(weight, dtype=torch.bfloat16)
    own = model.state_dict()
    shapes = tensors.shapes, {name: tuple(weight.shape) for name, weight in own.items()}
    for name in sorted(own.keys() | tensors.entries.keys()):
        stored, expected = (each.get(name, "missing") for each in shapes)
        if stored != expected:
            raise CheckpointError(f"{weights} does not fit {description}: {name} is {stored}, and {expected} there; copy both again")
        own[name].copy_(tensors.read(name))
    return model.eval().requires_grad_(False)
