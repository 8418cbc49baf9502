"""Measure the memory and FLOPs of training a part of a new model, by running its real objective and loop on the meta device.

The meta device stands for a GPU: attention is the kernel that every GPU has, autocast follows CUDA's rules, and an operation on tensors
of two devices fails. Clips are zeros, and networks have no numbers.
"""

import gc
import random
import warnings
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import dataclass, replace
from functools import partial
from importlib import import_module
from pathlib import Path
from typing import Any
from unittest.mock import patch

import torch
from torch import Tensor, nn
from torch.utils._pytree import tree_leaves

from aiprod.capacity.rehearsal.meter import META, Meter
from aiprod.capacity.rehearsal.operations import name_of
from aiprod.training.estimate.networks import CAPTION_TOKENS
from aiprod.training.objectives.audio import AudioVAEObjective, VocoderObjective
from aiprod.training.objectives.audio_stream import AudioStreamObjective
from aiprod.training.objectives.backbones import GRID
from aiprod.training.objectives.base import Workspace
from aiprod.training.objectives.distillation import DistillationObjective
from aiprod.training.objectives.flow import MAX_KEYFRAMES, FlowObjective
from aiprod.training.objectives.preview import PreviewObjective
from aiprod.training.objectives.prompts import CaptionNoise, context_of
from aiprod.training.objectives.tiny_decoder import TinyDecoderObjective
from aiprod.training.objectives.upsampler import UpsamplerObjective
from aiprod.training.objectives.vae import VAEObjective
from aiprod.training.pretrain.part_objectives import AUDIO_LATENTS, FULL_RESOLUTION_TOKEN_FACTOR
from aiprod.training.pretrain.part_recipes import RECIPES
from aiprod.training.pretrain.parts import CAMERA_PARTS, OPTIONAL_CONTROLS, PHASES
from aiprod.training.pretrain.recipe import ModelRecipe
from aiprod.training.pretrain.sizes import Crop
from aiprod.training.pretrain.sources import PairSource
from aiprod_components.models.aiprod_v2.backbone import Context
from aiprod_components.values import VideoShape

aten = torch.ops.aten
SMALL = 2**12  # numbers; of larger weights the host gets no real copies, which would take 13 GB at the specified size
NARROWED = ("linear", "matmul", "conv1d", "conv2d", "conv3d", "conv_transpose1d")  # by CUDA's autocast
WIDENED = ("layer_norm", "group_norm", "l1_loss")
ACROSS_DEVICES = {"copy_", "index", "index_put", "index_put_", "_index_put_impl_"}
LOADING = ("base", "backbones", "flow", "preview", "audio", "audio_stream", "tiny_decoder")  # the objectives' modules that read weights


class TrainingMeter(Meter):
    """Also refuses tensors of two devices. Nothing is written into the `large` tensors that come to the host as a single zero."""

    def __init__(self, *, large: int = Meter.max_copied_elements) -> None:
        super().__init__()
        self.max_copied_elements = large

    def __torch_dispatch__(self, func: Any, types: Any, args: Sequence[Any] = (), kwargs: Mapping[str, Any] | None = None) -> Any:
        name = name_of(func)
        tensors = [each for each in tree_leaves((args, kwargs)) if isinstance(each, Tensor) and each.ndim]
        if len({each.device for each in tensors}) > 1 and name not in ACROSS_DEVICES:
            raise RuntimeError(f"{name} got tensors of the host and of the device")
        is_hollow = any(map(_is_hollow, tree_leaves(args[:1])))
        if is_hollow and (func._schema.is_mutable or name in ("clone", "zeros_like")):
            return _unchanged(func, args[0])
        return super().__torch_dispatch__(func, types, args, kwargs)


def _is_hollow(tensor: object) -> bool:
    return isinstance(tensor, Tensor) and not tensor.is_meta and tensor.numel() > SMALL and not any(tensor.stride())


def _unchanged(func: Any, first: Any) -> Any:
    if not func._schema.is_mutable:
        return first.new_zeros(()).expand(first.shape)
    return first if func._schema.returns else None


@contextmanager
def as_on_a_gpu() -> Iterator[None]:
    """Let the meta device attend, cast and optimize as CUDA does."""
    library = torch.library.Library("aten", "IMPL")
    library.impl("scaled_dot_product_attention", _attend, "AutogradMeta")
    for names, dtype in ((NARROWED, torch.bfloat16), (WIDENED, torch.float32)):
        for name in names:
            library.impl(name, partial(_cast_and_call, getattr(aten, name).default, dtype), "AutogradMeta")
    try:
        with patch.object(import_module("torch.optim.adam"), "_device_dtype_check_for_fused"), warnings.catch_warnings(action="ignore"):
            yield
    finally:
        library._destroy()  # pyright: ignore[reportPrivateUsage]  # there is no public way to end it at once


def _cast(values: Sequence[Any], dtype: torch.dtype) -> list[Any]:
    is_on = torch.is_autocast_enabled("cpu")
    return [each.to(dtype) if is_on and isinstance(each, Tensor) and each.is_floating_point() else each for each in values]


def _cast_and_call(func: Any, dtype: torch.dtype, *args: Any, **kwargs: Any) -> Any:
    return func.decompose(*_cast(args, dtype), **kwargs)


def _attend(q: Tensor, k: Tensor, v: Tensor, mask: Tensor | None = None, *_: Any, **__: Any) -> Tensor:
    """Attend by the memory-efficient kernel, under the conditions of PyTorch's `can_use_mem_efficient_attention`."""
    q, k, v, bias = _cast((q, k, v, mask), torch.bfloat16)
    is_fused = q.ndim == 4 and q.shape[-1] % 8 == 0 and all(each.stride(-1) == 1 for each in (q, k, v))
    assert is_fused, "a card would hold all scores of this attention"
    bias = None if bias is None else bias.expand(*q.shape[:3], k.shape[2])
    return aten._scaled_dot_product_efficient_attention(q, k, v, bias, torch.is_grad_enabled())[0]


@dataclass(frozen=True)
class ZeroClips:
    video: VideoShape
    rows: int
    channels: int

    @property
    def latents(self) -> Tensor:
        return torch.zeros(self.rows, self.channels, *GRID.shape_of(self.video)[1:])

    def captions(self, rng: random.Random) -> list[str]:
        return [""] * self.rows

    def halved(self) -> Tensor:
        return self.latents[..., ::2, ::2].contiguous()

    def first_frames(self) -> Tensor:
        return self.latents[:, :, :1]

    def keyframes(self, count: int, rng: random.Random) -> dict[int, Tensor]:
        return dict.fromkeys(range(1, MAX_KEYFRAMES + 1), self.first_frames())

    def control(self, name: str, *, downscale: int) -> Tensor:
        return self.latents

    def waveforms(self, rng: random.Random, *, seconds: float, rate: int) -> Tensor:
        return torch.zeros(self.rows, 2, round(seconds * rate))


@dataclass(frozen=True)
class SameBatches:
    """Gives its batches in turn, and holds the first out."""

    batches: Sequence[Any]

    def draw(self, number: int, rng: random.Random) -> Any:
        return self.batches[number % len(self.batches)]

    def name_clips(self, number: int, rng: random.Random) -> tuple[str, ...]:
        return ()

    def held_out(self) -> list[Any]:
        return [self.batches[0]]


@dataclass(frozen=True)
class ZeroPrompts:
    width: int
    trainable_layers: nn.Module | None = None

    def encode(self, texts: list[str], *, video: VideoShape, noise: CaptionNoise | None = None) -> Context:
        mask = torch.ones(len(texts), CAPTION_TOKENS, dtype=torch.bool, device=META)
        return context_of(torch.zeros(*mask.shape, self.width, device=META), mask, video=video)

    def write(self, folder: Path) -> None:
        pass


@dataclass(frozen=True)
class Counted:
    """The most bytes on the device, and the FLOPs of the last step."""

    peak: int
    flops: float


class _EnoughError(Exception):
    pass


def count_part(recipe: ModelRecipe, part: str, folder: Path, *, to_the_end: bool = False) -> Counted:
    """Take two steps of a part with its largest batches; the second has the optimizer's state.

    `to_the_end`, the part is also saved, measured on a held-out batch, and written.
    """
    has_larger_halves = part in PHASES and recipe.parts[part].micro_batch > 1 and not to_the_end
    counts = [_count(recipe, part, folder, to_the_end=to_the_end, is_half=is_half) for is_half in {False, has_larger_halves}]
    return max(counts, key=lambda counted: counted.peak)


def _count(recipe: ModelRecipe, part: str, folder: Path, *, to_the_end: bool, is_half: bool) -> Counted:
    gc.collect()  # the networks of the last count
    settings = recipe.parts[part]
    short = settings.model_copy(update={"steps": 2 if to_the_end else 3, "batch": min(settings.batch, 2 * settings.micro_batch)})
    recipe = recipe.model_copy(update={"device": "meta", "parts": {**recipe.parts, part: short}, "save_every_seconds": 1e9})
    flops = list[float]()

    def watch(step: int) -> None:
        flops.append(sum(each.flops * count for each, count in meter.operations.items()))
        if step == 2 and not to_the_end:
            raise _EnoughError

    meter = TrainingMeter(large=Meter.max_copied_elements if to_the_end else SMALL)
    with as_on_a_gpu(), _without_weights(recipe), meter, suppress(_EnoughError):
        objective = _objective(recipe, part, Workspace("aiprod", folder, folder), is_half=is_half)
        meter.begin()  # a run builds and loads its networks in main memory
        objective.train(folder / part, watch=watch)
    return Counted(meter.peak_bytes, (flops[1] - flops[0]) * settings.batch / short.batch)


@contextmanager
def _without_weights(recipe: ModelRecipe) -> Iterator[None]:
    """Build networks on the meta device instead of reading them, and fit no linear code: that needs numbers."""
    size = recipe.preset
    configs = (size.vae, size.backbone, size.upsampler, size.audio_vae, size.sound_stream)

    def load(kind: Callable[[Any], nn.Module], config_class: type, path: Path) -> nn.Module:
        with META:
            return kind(next(each for each in configs if isinstance(each, config_class))).eval().requires_grad_(False)

    with ExitStack() as stack:
        for module in LOADING:
            stack.enter_context(patch(f"aiprod.training.objectives.{module}.load_model", load))
        for objective in (VAEObjective, UpsamplerObjective):
            stack.enter_context(patch.object(objective, "prepare"))
        stack.enter_context(patch("torch.linalg.solve", lambda squares, products: products))
        yield


def _objective(recipe: ModelRecipe, part: str, workspace: Workspace, *, is_half: bool) -> Any:
    """Make the objective of a part as a run does, with stand-ins for the footage. A phase gets clips of one of its two sizes."""
    size, own, rows = recipe.preset, RECIPES[part](recipe, part), recipe.parts[part].micro_batch
    full = ZeroClips(recipe.video, rows, size.vae.latent_channels)
    half = replace(full, video=replace(full.video, width=full.video.width // 2, height=full.video.height // 2))
    halves, prompts = SameBatches([half]), ZeroPrompts(size.backbone.text_width)

    def crops(crop: Crop, rows: int = rows) -> Any:
        shape = (min(crop.num_frames, full.video.num_frames), min(crop.side, full.video.height), min(crop.side, full.video.width))
        return SameBatches([torch.zeros(rows, *shape, 3, dtype=torch.uint8)])

    def flow(batch: ZeroClips) -> FlowObjective:
        given = own.given.model_copy(update={"stills": 1.0})
        return FlowObjective(own.model_copy(update={"given": given}), workspace, SameBatches([batch]), prompts)

    def upsampler() -> UpsamplerObjective:
        vae = PreviewObjective(RECIPES["preview"](recipe, "preview"), workspace, crops(size.vae_crop), batches=1).vae
        return UpsamplerObjective(own, workspace, PairSource(crops(size.upsampler_crop), vae, META))

    samples = round(AUDIO_LATENTS / size.audio_vae.latent_rate * size.audio_vae.sample_rate)
    pieces = SameBatches([torch.zeros(rows, 2, samples)])
    makers: dict[str, Callable[[], Any]] = {
        "vae": lambda: VAEObjective(own, workspace, crops(size.vae_crop)),
        **dict.fromkeys(PHASES, lambda: flow(half if is_half else replace(full, rows=max(rows // FULL_RESOLUTION_TOKEN_FACTOR, 1)))),
        "upsampler": upsampler,
        "tiny_decoder": lambda: TinyDecoderObjective(own, workspace, crops(size.vae_crop)),
        "refiner": lambda: flow(full),
        "distilled": lambda: DistillationObjective(
            own.model_copy(update={"count": 1, "pace": 1}),
            workspace,
            halves,
            prompts,
            sigmas=(1.0, 0.0),
            guidance_scale=2,
            cache=workspace.output,
        ),
        **dict.fromkeys(("canny", "flow", *OPTIONAL_CONTROLS, *CAMERA_PARTS), lambda: flow(half)),
        "audio_vae": lambda: AudioVAEObjective(own, workspace, pieces),
        "vocoder": lambda: VocoderObjective(own, workspace, pieces),
        **dict.fromkeys(("sound", "listening"), lambda: AudioStreamObjective(own, workspace, halves, prompts)),
    }
    if part == "preview":
        return PreviewObjective(own, workspace, crops(size.vae_crop, 1), batches=recipe.parts[part].steps)
    with META:
        return makers[part]()
