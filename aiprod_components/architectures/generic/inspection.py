"""Describe a pipeline by building it without weights, and by reading its signature and its source."""

import ast
import dataclasses
import inspect
import math
import warnings
from collections.abc import Mapping
from contextlib import suppress
from pathlib import Path
from typing import Any

import torch
from diffusers.utils.outputs import BaseOutput
from torch import nn

from aiprod_components.architectures.generic.description import DENOISING_PARTS, Description, Index
from aiprod_components.architectures.generic.parameters import DeclaredParameter, as_plain, declared_by, is_of_diffusers, read_signature
from aiprod_components.architectures.generic.parts import build_pipeline, load_without_weights, part_class, pipeline_class
from aiprod_components.architectures.generic.prompt_window import find_prompt_window
from aiprod_components.architectures.generic.splits import find_decoding, find_text_encoders, names_in, source_of
from aiprod_components.architectures.hf.hub_folder import INDEX
from aiprod_components.architectures.hf.unserved import OTHER_SERVER_HINT
from aiprod_components.architectures.hf.weights.weight_sources import build_empty
from aiprod_components.devices.detection import CPU
from aiprod_components.errors import CheckpointError
from aiprod_components.families.signature import Signature
from aiprod_components.values import LatentGrid, VideoShape

FRAME_OUTPUTS = ("frames", "video", "videos")  # the first field of a video pipeline's output has one of these names
# The attribute names under which pipelines store their VAE's temporal and spatial compression ratios.
TIME_FACTORS = ("vae_scale_factor_temporal", "vae_temporal_compression_ratio", "vae_temporal_scale_factor")
SPACE_FACTORS = ("vae_scale_factor_spatial", "vae_spatial_compression_ratio", "vae_spatial_scale_factor", "vae_scale_factor")
# The video's shape, for values that have no default in the pipeline's signature or its denoiser's config. 49 frames suit most VAEs.
FALLBACK_SHAPE = VideoShape(49, 512, 512, 16.0)


def inspect_pipeline(folder: Path, index: Index) -> Description:
    """Describe the pipeline of a folder. Raises CheckpointError if it cannot be served."""
    pipeline_cls = pipeline_class(folder, index)
    if not makes_video(pipeline_cls):
        problem = (
            f"{folder / INDEX} is of a {pipeline_cls.__name__}, which makes no video, and so is served only if `aiprod models` lists it"
        )
        raise CheckpointError(problem, hint=OTHER_SERVER_HINT)
    signature = read_signature(pipeline_cls)
    classes = {name: part_class(folder, index, name) for name in index.parts if name in inspect.signature(pipeline_cls).parameters}
    networks = {
        name: build_empty(folder / name, index.parts[name], dtype=torch.float32) for name in classes if issubclass(classes[name], nn.Module)
    }
    if not networks:
        raise CheckpointError(f"{folder / INDEX} names no network that {pipeline_cls.__name__} takes", hint="fetch the file again")
    others = {name: load_without_weights(each, folder / name) for name, each in classes.items() if name not in networks}
    # Some constructors load a missing part themselves, such as Cosmos's guardrail. Pass an empty module to prevent that.
    self_made = {name: nn.Module() for name in _parts_made_by(pipeline_cls) if name not in classes}
    pipeline = _build_without_weights(folder, index, networks | others | self_made)
    # If split into stages, a pipeline would load its own parts in each. Plugins' classes stay whole too: their source may mislead.
    can_split = (
        is_of_diffusers(pipeline_cls) and not self_made and all(getattr(pipeline, name, None) is networks[name] for name in networks)
    )
    declared = declared_by(pipeline_cls)
    config = next((networks[name].config for name in networks if name.startswith(DENOISING_PARTS)), dict[str, Any]())
    grid, video = _geometry_of(pipeline, signature, declared, config)
    return Description(
        signature,
        grid,
        video,
        networks={name: sum(weight.numel() for weight in network.parameters()) for name, network in networks.items()},
        text_encoders=find_text_encoders(pipeline_cls, networks) if can_split else (),
        decoding=find_decoding(pipeline_cls, networks) if can_split else None,
        lora_loader=next((each.__name__ for each in pipeline_cls.__mro__ if each.__module__ == "diffusers.loaders.lora_pipeline"), None),
        max_tokens=_default_number(declared, "max_sequence_length") or find_prompt_window(pipeline),
    )


def _build_without_weights(folder: Path, index: Index, parts: Mapping[str, Any]) -> Any:
    """Build a pipeline from networks that have no weights. Raises CheckpointError."""
    # A constructor that copies networks into a new one needs the meta device, and one that reads a tensor's values needs the CPU.
    with suppress(CheckpointError), torch.device("meta"), warnings.catch_warnings(action="ignore"):
        return build_pipeline(folder, index, parts, device=CPU)
    return build_pipeline(folder, index, parts, device=CPU)


def makes_video(pipeline_cls: type) -> bool:
    """Return whether a pipeline of diffusers returns frames. A plugin's class is taken to do so."""
    if not is_of_diffusers(pipeline_cls):
        return True
    if not inspect.isfunction(call := inspect.getattr_static(pipeline_cls, "__call__", None)):
        return False
    named = (inspect.unwrap(call).__globals__.get(name) for name in names_in(source_of(call).body))
    outputs = (each for each in named if isinstance(each, type) and issubclass(each, BaseOutput) and dataclasses.is_dataclass(each))
    return any(dataclasses.fields(each)[0].name in FRAME_OUTPUTS for each in outputs)


def _parts_made_by(pipeline_cls: Any) -> list[str]:
    """Return the parts that a constructor of diffusers assigns itself if they are not given."""
    owner = next(each for each in pipeline_cls.__mro__ if "__init__" in vars(each))
    assigned = names_in(source_of(owner.__init__).body, ast.Store) if is_of_diffusers(owner) else set[str]()
    optional = (each for each in inspect.signature(pipeline_cls).parameters.values() if each.name in assigned and each.default is None)
    return [each.name for each in optional if as_plain(DeclaredParameter(each, "", False)) is None]


def _default_number(declared: Mapping[str, DeclaredParameter], name: str) -> int | None:
    return _first_number(declared[name].parameter.default) if name in declared else None


def _first_number(*values: object) -> int | None:
    return next((value for value in values if type(value) is int and value > 0), None)


def _geometry_of(
    pipeline: Any, signature: Signature, declared: Mapping[str, DeclaredParameter], config: Mapping[str, Any]
) -> tuple[LatentGrid, VideoShape]:
    """Return the lengths and sizes that a pipeline makes exactly, and its default video. `config` is its denoising network's."""
    time = _first_number(*(getattr(pipeline, name, None) for name in TIME_FACTORS)) or 1
    space = _first_number(*(getattr(pipeline, name, None) for name in SPACE_FACTORS)) or 8
    patch: Any = config.get("patch_size")
    patch = _first_number(patch[-1] if isinstance(patch, list | tuple) else patch) or 1

    def side(name: str) -> int:
        latents = _first_number(config.get(f"sample_{name}"), config.get("sample_size"))
        return _default_number(declared, name) or (space * latents if latents else getattr(FALLBACK_SHAPE, name))

    length = signature.length and signature.length.default
    fallback_frames = FALLBACK_SHAPE.num_frames // time * time + (time > 1)
    frames = _first_number(length, config.get("num_frames"), config.get("sample_frames")) or fallback_frames
    rate = signature.rate and signature.rate.default
    video = VideoShape(frames, side("height"), side("width"), float(rate) if isinstance(rate, int | float) else FALLBACK_SHAPE.frame_rate)
    # Where its own default is off the usual grid, the pipeline has other rules. A job says if it gets another shape.
    multiple = max(math.gcd(space * patch, video.height, video.width), 2)
    channels = (_first_number(config.get("out_channels"), config.get("in_channels")) or 1) * patch**2
    return LatentGrid(1 if (frames - 1) % time else time, multiple, channels), video
