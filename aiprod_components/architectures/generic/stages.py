"""Run an unmodified diffusers pipeline, either whole in the denoiser stage, or split over up to three stages.

The text encoder stage runs the pipeline until `encode_prompt` returns. The denoiser runs it with that result, and stops it just
before VAE decoding. The decoder stage then decodes the latents. `splits.py` decides which of these splits are safe for a pipeline.
"""

import copy
import functools
import json
from collections.abc import Callable, Iterable, Iterator
from contextlib import ExitStack, contextmanager, nullcontext
from dataclasses import asdict, replace
from inspect import signature
from typing import Any, NoReturn, Self, cast

import numpy as np
import torch
from PIL import Image
from torch import Tensor, nn

from aiprod_components.architectures.generic.description import DENOISING_PARTS
from aiprod_components.architectures.generic.family import OFFLOADED_PARTS, GenericFamily
from aiprod_components.architectures.generic.network_state import restoring
from aiprod_components.architectures.generic.parts import STATEFUL_CLASSES, build_pipeline, load_without_weights, part_class, pipeline_class
from aiprod_components.architectures.generic.splits import DECODE_LATENTS, ENCODE_PROMPT, VAE_DECODE
from aiprod_components.architectures.hf.fuser import make_fuser
from aiprod_components.architectures.hf.placement import place_transformer, prepare_encoder
from aiprod_components.architectures.hf.weights.weight_sources import build_empty
from aiprod_components.calls import DecodeVideo
from aiprod_components.calls.decoding import RAW_FRAMES
from aiprod_components.calls.films import FilmCall
from aiprod_components.calls.generic import CallPipeline, EncodePipelinePrompt, MediaArgument, PipelineArguments
from aiprod_components.calls.stream import EncodePart
from aiprod_components.errors import InvalidRequestError, NumericalError, UnsupportedOptionError
from aiprod_components.families.options import GROUP_OFFLOAD
from aiprod_components.families.weight_sizes import StageNetwork
from aiprod_components.media.footage import read_footage
from aiprod_components.media.images import as_image, read_image, read_whole_image
from aiprod_components.plugins import wrap_plugin_errors
from aiprod_components.stages.base import Progress, UnfinishedResult
from aiprod_components.stages.shared_networks import load_once
from aiprod_components.stages.stage_loras import StageLoras
from aiprod_components.stages.vae_decoder import VideoDecoder
from aiprod_components.stages.video_file import FRAMES_PER_COPY, Pixels
from aiprod_components.tensors import Frames, TensorTree
from aiprod_components.values import Footage, VideoShape

OUTPUT_TYPE = "np"


class _StopPipeline(BaseException):
    """Raised to stop a pipeline where the next stage takes over. As a `BaseException`, it passes the pipeline's `except Exception`."""

    def __init__(self, value: Any) -> None:
        super().__init__()
        self.value = TensorTree.of(value)


def _stop(*args: Any, **kwargs: Any) -> NoReturn:
    raise _StopPipeline((args, kwargs))


class _ProgressBar:
    """Stands in for a pipeline's progress bars. A pipeline that samples in segments opens several, whose steps add up."""

    def __init__(self, progress: Progress) -> None:
        self._progress = progress
        self._done = 0
        self._total = 0

    def open(self, iterable: Iterable[Any] | None = None, total: int | None = None) -> Any:
        items = None if iterable is None else list(iterable)
        self._total += (total or 0) if items is None else len(items)
        return self if items is None else self._count(items)

    def _count(self, items: list[Any]) -> Iterator[Any]:
        for item in items:
            yield item
            self.update()

    def update(self, n: int = 1) -> None:
        self._done += n
        self.report()

    def report(self, *_: object) -> None:
        """Report the progress so far. Raises CancelledError when the job is cancelled."""
        self._progress.advance(self._done, max(self._total, self._done, 1))

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        pass

    def __getattr__(self, name: str) -> Callable[..., None]:
        return lambda *args, **kwargs: None  # the methods that only change what a bar shows


class _StagePipeline:
    """A family's pipeline in one stage. The networks of other stages have their configs, but no weights."""

    def __init__(self, family: GenericFamily, stage: str, device: torch.device) -> None:
        self._family = family
        self._device = device
        own = family.networks_of(stage)
        taken = signature(pipeline_class(family.folder, family.index)).parameters
        parts = {name: self._load(name, stage, has_weights=name in own) for name in family.index.parts if name in taken}
        self._pipeline = build_pipeline(family.folder, family.index, parts, device=device)
        self.networks: dict[str, nn.Module] = {}
        for name in own:
            network = getattr(self._pipeline, name, parts[name])
            # A constructor may replace a network, as AnimateDiff does with a UNet that lacks its motion layers.
            self.networks[name] = (
                self._place(name, network) if isinstance(network, nn.Module) and network is not parts[name] else parts[name]
            )

    def _load(self, name: str, stage: str, *, has_weights: bool) -> Any:
        family = self._family
        if has_weights:
            return load_once(StageNetwork(family, stage, name), lambda: self._place(name, family.load(name)), device=self._device)
        if name in family.description.networks:
            return build_empty(family.part(name), family.class_of(name), dtype=family.dtype_of(name))
        return load_without_weights(part_class(family.folder, family.index, name), family.part(name))

    def _place(self, name: str, network: Any) -> Any:
        options = self._family.options
        _unfreeze(network)
        if name.startswith("text_encoder"):
            return prepare_encoder(network, options, device=self._device)
        if name.startswith(DENOISING_PARTS):
            return place_transformer(network, options, device=self._device)
        if name == "vae":
            _cast_inputs(network)
            if options.tiling == "always":
                _enable_tiling(network)
        return network.to(self._device)

    @contextmanager
    def for_one_call(self, progress: Progress, *, seed: int = 0) -> Iterator[Any]:
        """Yield a copy of the pipeline, which keeps a call's state in itself and in its scheduler.

        It reports its progress, and can be cancelled before each pass through a network. The networks are restored afterwards.
        Enter it after applying LoRAs, whose hooks must outlast the call.
        """
        pipeline = copy.copy(self._pipeline)
        for name, part in vars(self._pipeline).items():
            if isinstance(part, STATEFUL_CLASSES):
                setattr(pipeline, name, copy.deepcopy(part))
        bar = _ProgressBar(progress)
        pipeline.progress_bar = bar.open
        title = self._family.signature.title
        plugins = self._family.index.plugins
        with ExitStack() as stack:
            stack.enter_context(wrap_plugin_errors(f"{title} with plugin {' and '.join(plugins)}") if plugins else nullcontext())
            offloads = self._family.options.offload == GROUP_OFFLOAD
            for name, part in vars(self._pipeline).items():
                if isinstance(part, nn.Module) and name in self._family.description.networks:
                    stack.enter_context(restoring(part, is_offloaded=offloads and name.startswith(OFFLOADED_PARTS)))
            for name, network in self.networks.items():
                for module in network.children() if name == "vae" else [network]:  # `encode` and `decode` do not call a VAE itself
                    stack.enter_context(module.register_forward_pre_hook(bar.report))
            stack.callback(pipeline.maybe_free_model_hooks)  # resets the networks' caches, also after an early end
            # Some pipelines draw noise without their generator.
            stack.enter_context(torch.random.fork_rng([self._device] if self._device.type == "cuda" else []))
            torch.manual_seed(seed)
            try:
                with torch.inference_mode():
                    yield pipeline
            except ValueError as error:  # how pipelines refuse their arguments
                problem = f"{title} refused the request: {' '.join(str(error).split())[:400]}"
                raise InvalidRequestError(problem, hint="change the fields that it names") from error

    def read(self, given: PipelineArguments, progress: Progress, *, seed: int = 0) -> dict[str, Any]:
        """Return the arguments of the pipeline's `__call__`, with the media decoded."""
        generator = torch.Generator().manual_seed(seed)
        common = {"prompt": given.prompt, "generator": generator, "seed": seed, "output_type": OUTPUT_TYPE}
        taken = {name: value for name, value in common.items() if name in self._family.signature.common}
        return json.loads(given.settings) | taken | {each.name: _read_media(each, progress) for each in given.media}


def _unfreeze(network: nn.Module) -> None:
    """Leave `requires_grad` on, as diffusers does. PyTorch picks a matrix product's kernel by it, even without gradients."""
    for weight in network.parameters():
        if type(weight) is nn.Parameter and weight.is_floating_point() and not weight.is_inference():
            weight.requires_grad_()


def _cast_inputs(vae: Any) -> None:
    """Give a VAE its input in its own dtype. Some pipelines leave that out, and would fail in BF16. Others notice no change."""

    def casting(method: Callable[..., Any]) -> Callable[..., Any]:
        @functools.wraps(method)
        def call(*args: Any, **kwargs: Any) -> Any:
            return method(*(each.to(vae.dtype) if isinstance(each, Tensor) else each for each in args[:1]), *args[1:], **kwargs)

        return call

    for name in ("encode", "decode"):
        if hasattr(vae, name):
            setattr(vae, name, casting(getattr(vae, name)))


def _enable_tiling(vae: Any) -> None:
    try:
        vae.enable_tiling()
    except (AttributeError, NotImplementedError) as error:
        raise UnsupportedOptionError(f"tiling: always needs a VAE with tiles, and {type(vae).__name__} has none; leave it out") from error


def _read_media(given: MediaArgument, progress: Progress) -> Image.Image | list[Image.Image]:
    source = given.source
    if isinstance(source, tuple):
        return [Image.fromarray(read_whole_image(image, field="reference_images")) for image in source]
    if isinstance(source, Footage):
        frames = read_footage(source, **asdict(given.shape), holds_last=True, watch=lambda: progress.advance(0, 1))
        return [Image.fromarray(frame) for frame in frames[0]]
    return Image.fromarray(read_image(as_image(source), height=given.shape.height, width=given.shape.width)[0, 0])


def _as_pixels(videos: Any, *, title: str) -> Pixels:
    """Convert a pipeline's batch of one video to bytes, as diffusers does for PIL images. Raises InvalidRequestError."""
    batch = np.asarray(videos)
    frames = batch[0] if batch.ndim == 5 and len(batch) == 1 else batch
    if frames.ndim != 4 or frames.shape[-1] != 3:
        problem = f"{title} returned an array {list(batch.shape)} instead of the RGB frames of one video"
        raise InvalidRequestError(problem, hint="leave out the fields that change its output")
    if frames.dtype == np.uint8:
        return torch.from_numpy(frames)[None]
    pixels = torch.empty(frames.shape, dtype=torch.uint8)
    for frame, into in zip(torch.from_numpy(frames), pixels, strict=True):
        scaled = frame * 255
        if not scaled.sum().isfinite():
            raise NumericalError(f"{title} made infinite numbers or NaN", hint="try other settings, or precision: float32")
        into.copy_(scaled.round_().clamp_(0, 255))
    return pixels[None]


class GenericPromptEncoder:
    """The text encoder stage. Its result holds whatever the pipeline's `encode_prompt` returns."""

    def __init__(self, family: GenericFamily, *, device: torch.device) -> None:
        self._pipeline = _StagePipeline(family, "text_encoder", device)

    def run(self, call: EncodePipelinePrompt, progress: Progress) -> TensorTree:
        arguments = self._pipeline.read(call.arguments, progress)
        try:
            with self._pipeline.for_one_call(progress) as pipeline:
                encode = getattr(pipeline, ENCODE_PROMPT)

                def encode_and_stop(*args: Any, **kwargs: Any) -> NoReturn:
                    raise _StopPipeline(encode(*args, **kwargs))

                setattr(pipeline, ENCODE_PROMPT, encode_and_stop)
                pipeline(**arguments)
        except _StopPipeline as reached:
            progress.advance(1, 1)
            return reached.value
        raise AssertionError("a pipeline has this stage only if it always encodes its prompt")


class GenericDenoiser:
    """The denoiser stage, which does all that the pipeline does not leave to other stages."""

    def __init__(self, family: GenericFamily, *, device: torch.device) -> None:
        self._family = family
        self._device = device
        self._pipeline = _StagePipeline(family, "denoiser", device)
        name = family.lora_network
        self._loras = None if name is None else StageLoras(family, make_fuser(self._pipeline.networks[name], family, device=device))

    def run(self, call: CallPipeline, progress: Progress) -> TensorTree | Frames:
        arguments = self._pipeline.read(call.arguments, progress, seed=call.seed)
        decoding = self._family.description.decoding
        try:
            with self._applying_loras(call), self._pipeline.for_one_call(progress, seed=call.seed) as pipeline:
                if call.encoded is not None:
                    encoded = cast(TensorTree, call.encoded).open(self._device)
                    setattr(pipeline, ENCODE_PROMPT, lambda *args, **kwargs: encoded)
                if decoding == VAE_DECODE:
                    pipeline.vae = copy.copy(pipeline.vae)  # the decoder may share the VAE itself
                    pipeline.vae.decode = _stop
                elif decoding == DECODE_LATENTS:
                    setattr(pipeline, DECODE_LATENTS, _stop)
                output = pipeline(**arguments)
                pixels = _as_pixels(output[0], title=self._family.signature.title)
        except _StopPipeline as reached:
            return reached.value
        return Frames(pixels, call.video.frame_rate)

    @contextmanager
    def _applying_loras(self, call: CallPipeline) -> Iterator[None]:
        if self._loras is None:
            yield
            return
        self._loras.load(call.loras)
        with self._loras.apply_unfused([call.loras]):
            yield


class GenericDecoder(VideoDecoder):
    """The decoder stage. If the denoiser has decoded the frames, it loads nothing, and only makes the file."""

    def __init__(self, family: GenericFamily, *, device: torch.device) -> None:
        super().__init__(family, device=device)
        self._family = family
        self._pipeline = None if family.description.decoding is None else _StagePipeline(family, "vae_decoder", device)

    def compute(self, call: DecodeVideo | EncodePart | FilmCall[Any], progress: Progress) -> UnfinishedResult[Any]:
        """Decode the whole video first, since only the frames tell its shape: a pipeline may round or add to what it is asked for."""
        if isinstance(call, FilmCall):
            return super().compute(call, progress)
        assert isinstance(call, DecodeVideo), "a video of one chunk has no stream parts"
        (clip,) = call.clips
        pixels = clip.pixels if isinstance(clip, Frames) else self._decode(cast(TensorTree, clip), progress)
        _, num_frames, height, width, _ = pixels.shape
        made = VideoShape(num_frames, height, width, call.video.frame_rate)
        if made != call.video and (call.container == RAW_FRAMES or height % 2 or width % 2):
            reason = "the next stage is planned for" if call.container == RAW_FRAMES else "an mp4 needs even sides, such as"
            problem = f"{self._family.signature.title} made {made.describe()}, and {reason} {call.video.describe()}"
            raise InvalidRequestError(problem, field="num_frames", hint="ask for a size and a length that it makes exactly")
        return super().compute(replace(call, clips=(Frames(pixels, made.frame_rate),), video=made), progress)

    def vae_frames(self, call: DecodeVideo, progress: Progress) -> Iterator[Pixels]:
        pieces = cast(Frames, call.clips[0]).pixels.split(FRAMES_PER_COPY, dim=1)
        for done, piece in enumerate(pieces, start=1):
            yield piece.clone()  # the frames are read-only, and a user's watermark may change what it gets
            progress.advance(done, len(pieces))

    def _decode(self, clip: TensorTree, progress: Progress) -> Pixels:
        assert self._pipeline is not None, "the denoiser decodes otherwise"
        args, kwargs = clip.open(self._device)
        with self._pipeline.for_one_call(progress) as pipeline:
            is_vae = self._family.description.decoding == VAE_DECODE
            decoded = pipeline.vae.decode(*args, **kwargs)[0] if is_vae else pipeline.decode_latents(*args, **kwargs)
            frames = pipeline.video_processor.postprocess_video(decoded, output_type=OUTPUT_TYPE)
        return _as_pixels(frames, title=self._family.signature.title)
