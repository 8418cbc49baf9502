"""Run only one stage's part of a diffusers pipeline.

A diffusers pipeline is a single function from prompt to frames, but our stages run separately. So each stage
calls the whole pipeline, with some methods replaced, and stops it once the stage's own work is done:

- The text encoder stage records the results of `encode_prompt`. In later stages, that method just returns the recording.
- The VAE encoder stage records `encode_image` and `vae.encode` in the same way. For Wan VACE, it also records `VACE_METHODS`.
- The denoiser intercepts the transformer and `scheduler.step`, to run one sampler step at a time (see `loop.py`).
- The denoiser stops the pipeline at `vae.decode`. The arguments of that call are the denoiser's result.
"""

import copy
import functools
from collections.abc import Callable, Iterable, Mapping
from dataclasses import asdict
from importlib import import_module
from inspect import signature
from typing import Any, NamedTuple, cast

import torch
from PIL import Image
from torch import Tensor

from aiprod_components.architectures.diffusers.family import TRANSFORMER_NOISE, DiffusersFamily
from aiprod_components.architectures.diffusers.schedule import make_scheduler
from aiprod_components.architectures.hf.folder import read_json
from aiprod_components.architectures.hf.hub_folder import INDEX
from aiprod_components.calls import Sample, Schedule
from aiprod_components.calls.partial_guidance import StepGuidance
from aiprod_components.tensors import TensorTree
from aiprod_components.values import VideoShape

Arguments = Mapping[str, Any]  # keyword arguments of a pipeline call
# A pipeline encodes the negative prompt only if guidance is on. The encoder stages turn guidance off or on with these scales.
UNGUIDED_SCALE = 1.0
GUIDED_SCALE = 2.0
VACE_METHODS = ("prepare_video_latents", "prepare_masks")  # where Wan VACE encodes its control video and masks
MODEL_SCHEDULE = Schedule()  # no overrides: the model's own schedule
# A model with two transformers, such as Wan 2.2, uses the second one at noise levels below `boundary_ratio`.
# Noise levels are at most 1, so with this ratio the second transformer takes every step.
SECOND_ONLY_BOUNDARY = 1.001


class StopPipeline(BaseException):
    """Raised to end a pipeline call early, once a stage has its result: `value`."""

    def __init__(self, value: Any = None) -> None:
        super().__init__()
        self.value = value


class EncodedImage(NamedTuple):
    """What the VAE encoder stage records. Each list has one entry for each call of a method, in order."""

    results: dict[str, list[Any]]  # what `encode_image` and VACE_METHODS returned, by method name
    latents: list[Tensor]  # the parameters of the Gaussian distributions that `vae.encode` returned


class PartialPipeline:
    """Builds a family's text-to-video or image-to-video pipeline, and runs as much of it as one stage needs.

    `parts` has the pipeline's components by name, such as "vae" and "scheduler".
    """

    def __init__(self, family: DiffusersFamily, parts: Mapping[str, Any], *, device: torch.device) -> None:
        self._family = family
        self._parts = parts
        self._device = device
        index = read_json(family.folder / INDEX)
        # In model_index.json, each component has a list, [library, class]. All other entries are settings of the pipeline.
        self._settings = {key: value for key, value in index.items() if not isinstance(value, list)}

    @property
    def vae(self) -> Any:
        """The VAE. If this stage does not run the VAE, this is an "outline": the same module without weights."""
        return self._parts["vae"]

    @property
    def is_wan(self) -> bool:
        """Whether the pipeline has Wan's denoising loop, which SkyReels uses too."""
        return self._family.transformer_layout.has_wan_layers

    @property
    def pairs_passes(self) -> bool:
        """Whether both passes of a guided step are asked for at once, so that they can share work."""
        return self.is_wan and not self._family.options.reference

    def encode_prompt(self, prompt: str, *, negative_prompt: str | None) -> list[Any]:
        """Return all that the pipeline's `encode_prompt` returns, in the order of its calls: some pipelines call it twice."""
        kind = self._family.kind
        recorded = list[Any]()
        scale = UNGUIDED_SCALE if negative_prompt is None else GUIDED_SCALE
        pipeline = self._make((kind.prompt_pipeline or kind.pipeline).name, scale=scale)
        _record(pipeline, "encode_prompt", recorded)
        take_over(pipeline.scheduler, "set_timesteps", stop)
        run(pipeline, self._arguments(self._family.video, scale=scale, prompt=prompt, negative_prompt=negative_prompt))
        return recorded

    def encode_image(
        self, video: VideoShape, prompt: list[Any], given: Arguments, processed: Mapping[str, Iterable[Tensor]]
    ) -> EncodedImage:
        """Return what the pipeline reads in the images that are `given` as its arguments, before its first step.

        `processed` has the results of methods of its video processor, which then do not run.
        """
        assert self._family.kind.image_pipeline is not None, "requests with an image are refused"
        pipeline = self._make(self._family.kind.image_pipeline.name, scale=UNGUIDED_SCALE)
        recorded = EncodedImage({}, [])
        _play(pipeline, "encode_prompt", prompt)
        for method, results in processed.items():
            _play(pipeline.video_processor, method, results)
        if "last_image" in given and "last_frame" not in self._family.required_fields:
            # Only FLF2V takes CLIP embeddings of two images. The other models get the last frame only as latents.
            see = pipeline.encode_image
            take_over(pipeline, "encode_image", lambda images, device: see(images[0], device))
        for name in ("encode_image", *VACE_METHODS):
            if hasattr(pipeline, name):
                _record(pipeline, name, recorded.results.setdefault(name, []))
        encode = pipeline.vae.encode

        def record(*args: Any, **kwargs: Any) -> Any:
            encoded = encode(*args, **kwargs)
            recorded.latents.append(encoded.latent_dist.parameters)
            return encoded

        if not self._family.always_encodes:
            pipeline.vae.encode = record
        pipeline.progress_bar = stop
        run(pipeline, self._arguments(video, scale=UNGUIDED_SCALE, **given))
        return recorded

    def sampler(self, call: Sample, *, generator: torch.Generator, stand_in: Callable[[str, Any], Any]) -> tuple[Any, Arguments]:
        """Return the pipeline that samples a call, and its arguments. It calls what `stand_in` makes of each transformer and its name."""
        kind = self._family.kind
        first_frame = cast(TensorTree | None, call.first_frame)
        name = (kind.pipeline if first_frame is None or kind.image_pipeline is None else kind.image_pipeline).name
        transformers = {each: stand_in(each, self._parts[each]) for each in TRANSFORMER_NOISE if each in self._parts}
        pipeline = self._make(name, scale=call.guidance_scale, schedule=call.schedule, steps=call.num_inference_steps, **transformers)
        _play(pipeline, "encode_prompt", cast(TensorTree, call.prompt_embeds).open(self._device))
        if first_frame is not None:
            image = EncodedImage(*first_frame.open(self._device))
            for method, results in image.results.items():
                _play(pipeline, method, results)
            _play(pipeline, "preprocess_conditions", [(None, None, [[None] * call.references])])  # VACE only counts them here
            _play(pipeline.vae, "encode", [as_encoded(parameters) for parameters in image.latents])
        return pipeline, self._arguments(
            call.video,
            scale=call.guidance_scale,
            negative_prompt="-" if call.passes > 1 else None,
            num_inference_steps=call.num_inference_steps,
            generator=generator,
            guidance_scale_2=call.schedule.guidance_scale_2,
            last_image=Image.new("RGB", (call.video.width, call.video.height)) if call.has_last_frame else None,
            conditioning_scale=call.control_strength,
        )

    def high_steps(self, call: Sample) -> int:
        """Return how many steps of a call the first of two transformers takes."""
        scheduler = self._scheduler_of(call)
        boundary = self._settings["boundary_ratio"] if call.schedule.boundary_ratio is None else call.schedule.boundary_ratio
        return int((scheduler.timesteps >= boundary * scheduler.config.num_train_timesteps).sum())

    def guidance_by_step(self, call: Sample) -> tuple[StepGuidance, ...]:
        """Return how each step of a call with partial guidance is guided, and nothing for any other call."""
        if (partial := call.schedule.partial_guidance) is None:
            return ()
        levels = self._scheduler_of(call).sigmas[:-1].tolist()
        high_steps = self.high_steps(call) if self._family.can_split else len(levels)
        return partial.by_step(levels, scales=call.scales, high_steps=high_steps)

    def _scheduler_of(self, call: Sample) -> Any:
        scheduler = make_scheduler(self._parts["scheduler"], call.schedule, steps=call.num_inference_steps)
        scheduler.set_timesteps(call.num_inference_steps)
        return scheduler

    def _make(self, name: str, *, scale: float, schedule: Schedule = MODEL_SCHEDULE, steps: int = 1, **own: Any) -> Any:
        """Make a pipeline of this class for one call, because it keeps the call's state in itself and in its scheduler."""
        plain: Any = getattr(import_module("diffusers"), name)
        takes = [each for each in signature(plain.__init__).parameters if each != "self"]
        own |= {"scheduler": make_scheduler(self._parts["scheduler"], schedule, steps=steps), "vae": copy.copy(self._parts["vae"])}
        if schedule.boundary_ratio is not None or "transformer" not in self._parts:
            own["boundary_ratio"] = schedule.boundary_ratio if "transformer" in self._parts else SECOND_ONLY_BOUNDARY
        if "guider" in self._parts:
            own["guider"] = self._parts["guider"].new(guidance_scale=scale)
        given = {**self._settings, **self._parts, **own}
        # Outlines and offloaded networks would name another device.
        members = {"_execution_device": property(lambda _: self._device)}
        if (second := schedule.guidance_scale_2) is not None:  # diffusers would decide for both transformers by the first one's scale
            members["do_classifier_free_guidance"] = property(lambda each: (second if _is_second(each) else scale) > UNGUIDED_SCALE)
        here = type(name, (plain,), members)
        pipeline = here(**{each: given.get(each) for each in takes})
        pipeline.set_progress_bar_config(disable=True)
        return pipeline

    def _arguments(self, video: VideoShape, /, *, scale: float, **more: Any) -> Arguments:
        """Return a pipeline's arguments. What is encoded already, or does not matter to a stage, is a placeholder."""
        kind = self._family.kind
        # FLUX.2 would take an image as a reference.
        placeholders = {"prompt": "-", "image": kind.image_pipeline and Image.new("RGB", (video.width, video.height))}
        return (
            placeholders
            | {**kind.call_overrides}
            | asdict(video)
            | {kind.scale_argument: scale - (UNGUIDED_SCALE - kind.unguided_scale)}
            | more
        )


def _is_second(pipeline: Any) -> bool:
    """Return whether the step that a pipeline is at is one of its second transformer."""
    now = pipeline.current_timestep
    return now is not None and now < pipeline.config.boundary_ratio * pipeline.scheduler.config.num_train_timesteps


def as_encoded(parameters: Tensor) -> Any:
    """Return the parameters of a distribution as a VAE's `encode` does."""
    from diffusers.models.autoencoders.vae import DiagonalGaussianDistribution
    from diffusers.models.modeling_outputs import AutoencoderKLOutput

    return AutoencoderKLOutput(latent_dist=DiagonalGaussianDistribution(parameters))


def take_over(target: Any, name: str, function: Callable[..., Any]) -> None:
    """Replace a method of one object. Its signature stays the same, because pipelines look at it."""
    setattr(target, name, functools.wraps(getattr(target, name))(function))


def _record(target: Any, name: str, made: list[Any]) -> None:
    """Add whatever a method returns to `made`."""
    method = getattr(target, name)

    def record(*args: Any, **kwargs: Any) -> Any:
        made.append(method(*args, **kwargs))
        return made[-1]

    take_over(target, name, record)


def _play(target: Any, name: str, made: Iterable[Any]) -> None:
    """Let a method return what it returned in another stage, if it exists."""
    results = iter(made)
    setattr(target, name, lambda *args, **kwargs: next(results))


def stop(value: Any = None, *_: Any, **__: Any) -> Any:
    raise StopPipeline(value)


def run(pipeline: Any, arguments: Arguments) -> Any:
    takes = signature(pipeline.__call__).parameters
    if "height" not in takes:  # it would choose a size for the image
        pipeline.video_processor.calculate_default_height_width = lambda *_, **__: (arguments["height"], arguments["width"])
    try:
        pipeline(**{name: value for name, value in arguments.items() if name in takes})
    except StopPipeline as reached:
        return reached.value
    raise AssertionError(f"{type(pipeline).__name__} never came to where it is taken over; this version of diffusers is not supported")
