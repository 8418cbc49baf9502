"""Build a dummy call for one stage, to warm it up or measure it without running the earlier stages.

The call's input tensors are filled with ones. Their shapes come from running the earlier stages on the meta device,
without weights.
"""

import io
from collections import deque
from collections.abc import Callable, Mapping, Sequence
from dataclasses import replace
from typing import Any

import torch
from PIL import Image
from torch import Tensor
from torch.overrides import TorchFunctionMode

from aiprod_components.calls import DecodeVideo, Denoise, EncodeAudio, EncodePrompt, EstimateFlow, Refine, Sample
from aiprod_components.devices.detection import CPU
from aiprod_components.families.base import FLOW_STAGE, NO_ACCELERATION, REFINING_STAGES, Family
from aiprod_components.local import NoProgress
from aiprod_components.media.output.encode import encode_chunks
from aiprod_components.pipelines import default_pipeline, fields_of, parse_request, pipelines_of
from aiprod_components.plan import Call, Plan, Step, fill
from aiprod_components.stage_table import SAMPLING_STAGES
from aiprod_components.stages import make_stage
from aiprod_components.tensors import Waveform
from aiprod_components.values import Footage, InputImage, VideoShape

META = torch.device("meta")
# The tensor methods that read a tensor's values. They would fail on the meta device, where tensors have no values.
VALUE_READERS = ("cpu", "item", "tolist", "__bool__", "__int__", "__float__", "__index__", "equal", "allclose")
# Small dummy calls are planned with this pipeline if possible. It has no upsampler or refiner, so those use the default pipeline.
SMALL_CALL_PIPELINE = "ti2vid_one_stage"
UPLOAD_SIDE = 64  # width and height of a dummy image, in pixels
SAMPLE_RATE = 16_000  # of dummy audio
# The request fields that a plan needs in order to include each optional stage.
FIELDS_FOR_STAGE: Mapping[str, Mapping[str, Any]] = {
    "prompt_enhancer": {"enhance_prompt": True},
    "denoiser_2": {"boundary_ratio": 1.0},  # a model's second transformer, which denoises below this noise level
    "reward": {"best_of": 2},  # the stage that scores several candidate videos
}
# Caches the dummy results of the last two text encoder calls (with and without a negative prompt), keyed by family
# and call. It is a deque instead of a dict, because families are not hashable.
_prompt_cache = deque[tuple[tuple[Family, EncodePrompt], Any]](maxlen=2)


def trial_call(family: Family, name: str, *, is_small: bool = True) -> Call[Any]:
    """Return a dummy call for the stage `name`, with tensors of ones in place of other stages' results.

    The call is for the smallest video if `is_small` is true, and otherwise for the family's default video.
    """
    if name in (FLOW_STAGE, "audio_encoder"):  # these stages read only an upload, so their calls need no plan
        num_frames = 2 if name == FLOW_STAGE else family.grid.frames_in(2)  # 2 video frames, or 2 latent frames
        video = VideoShape(num_frames, 2 * UPLOAD_SIDE, 2 * UPLOAD_SIDE, family.video.frame_rate)
        # Both calls read a dummy upload from its beginning: from frame 0, or from second 0.0.
        return EstimateFlow(_footage(video), 0, video) if name == FLOW_STAGE else EncodeAudio(_footage(video), 0.0, video)
    if name in REFINING_STAGES and not family.sampling.refinement_sigmas:  # no plan of this family has the stage
        family = replace(family, sampling=replace(family.sampling, refinement_sigmas=(1.0, 0.0)))
    plan = _plan(family, name, is_small=is_small)
    step = next(step for step in plan.steps if step.call.stage == name)
    if isinstance(step.call, DecodeVideo):
        step = replace(step, call=replace(step.call, sound=None))  # audio is muxed on the CPU, so the trial needs none
    return _call_with_inputs(step, plan, family, {})  # {}: no earlier step has a result yet


def _plan(family: Family, name: str, *, is_small: bool) -> Plan:
    """Plan a dummy request that includes the stage `name`."""
    is_one_stage = is_small and name not in REFINING_STAGES and SMALL_CALL_PIPELINE in pipelines_of(family)
    pipeline = SMALL_CALL_PIPELINE if is_one_stage else default_pipeline(family)
    known = fields_of(pipeline, family)
    images = {"image": {"picture": _image()}, "last_frame": _image(), "reference_images": (_image(),)}
    needed = {*family.required_fields, *(["image"] if name == "vae_encoder" else [])}
    fields: dict[str, Any] = {"prompt": "a red ball", "pipeline": pipeline, "seed": 0, **FIELDS_FOR_STAGE.get(name, {})}
    fields |= {field: value for field, value in images.items() if field in needed and field in known}
    if "acceleration" in known:  # warm up the full VAE, which a client may ask for even if the default is the tiny decoder
        fields["acceleration"] = NO_ACCELERATION
    # With the pipeline `native`, getting the latents' shape may take all sampler steps, and they take seconds even on
    # the meta device. So if the dummy call is for another stage than a sampler, ask for as few passes as possible.
    if pipeline == "native" and name not in SAMPLING_STAGES:
        cheapest = {"num_inference_steps": family.limits.min_steps, "guidance_scale": 1.0}
        fields |= {field: value for field, value in cheapest.items() if field in known}
    if is_small:
        usual = parse_request(fields, family=family)
        lengths = usual.lengths(family)
        side = usual.sides(family)[0]
        fields |= {"num_frames": next((each for each in lengths if each > 1), 1)}
        fields |= {} if family.has_one_size else {"height": side, "width": side}
    return parse_request(fields, family=family).plan_without_plugin_stages(family)


def _call_with_inputs(step: Step, plan: Plan, family: Family, results: dict[str, Any]) -> Call[Any]:
    """Return a step's call with its inputs, which are added to `results` where they are missing."""
    for earlier in plan.steps:
        if earlier.name in step.inputs and earlier.name not in results:
            call = _call_with_inputs(earlier, plan, family, results)
            results[earlier.name] = _blank_prompt(family, call) if isinstance(call, EncodePrompt) else _blank_result(family, call)
    return fill(step.call, results)


def _blank_prompt(family: Family, call: EncodePrompt) -> Any:
    """Return dummy prompt embeddings, cached for all stages of a process: a large text encoder takes 15 seconds for them."""
    known = next((result for key, result in _prompt_cache if key == (replace(family, vae_budget=None), call)), None)
    if known is None:
        known = _blank_result(family, call)
        _prompt_cache.append(((replace(family, vae_budget=None), call), known))
    return known


def _blank_result(family: Family, call: Call[Any]) -> Any:
    assert family.architecture.outline is not None
    with _WithoutNumbers():
        stage = make_stage(call.stage, family.architecture.outline.load()(family), device=META)
        with torch.inference_mode():
            # Steps change no size.
            needs_no_steps = isinstance(call, Denoise | Refine) or (isinstance(call, Sample) and stage.starts_with_latents)
            return stage.finish(stage.start(call)) if needs_no_steps else stage.run(call, NoProgress())


class _WithoutNumbers(TorchFunctionMode):
    """Lets a stage run on the meta device. Tokens, masks and lengths stay on the CPU, since sizes depend on their values.

    Any other value that is read from a meta tensor is 1.
    """

    def __torch_function__(self, func: Any, types: Any, args: Sequence[Any] = (), kwargs: Mapping[str, Any] | None = None) -> Any:
        name = getattr(func, "__name__", "")
        given = dict(kwargs or {})
        parts = list[Any]()
        _mapped([args, given], parts.append)
        if not any(isinstance(each, Tensor) and each.is_meta for each in parts):
            made = func(*args, **given)
            if not isinstance(made, Tensor) or not made.is_meta or made.is_floating_point() or made.is_complex():
                return made
            args, given = _mapped([args, given], lambda each: CPU if isinstance(each, torch.device) else each)
        elif name in VALUE_READERS or any(isinstance(each, torch.device) and each == CPU for each in parts):
            args, given = _mapped([args, given], _on_host)
        elif name in ("__setitem__", "copy_") and not args[0].is_meta:
            args = _mapped(args, _on_host)
        elif name in ("__getitem__", "__setitem__"):
            args = (args[0].to(META), _mapped(args[1], _on_host), *_mapped(args[2:], _on_meta))
        elif name == "nonzero":
            return torch.zeros((1, args[0].ndim), dtype=torch.long)  # schedulers look so for their first step
        else:
            args, given = _mapped([args, given], _on_meta)
        return func(*args, **given)


def _mapped(value: Any, change: Callable[[Any], Any]) -> Any:
    if isinstance(value, dict):
        return {name: _mapped(each, change) for name, each in value.items()}
    return type(value)(_mapped(each, change) for each in value) if type(value) in (list, tuple) else change(value)


def _on_host(value: Any) -> Any:
    return torch.ones(value.shape, dtype=value.dtype) if isinstance(value, Tensor) and value.is_meta else value


def _on_meta(value: Any) -> Any:
    return value.to(META) if isinstance(value, Tensor) and value.ndim else value


def _image() -> InputImage:
    Image.new("RGB", (UPLOAD_SIDE, UPLOAD_SIDE), "grey").save(file := io.BytesIO(), "PNG")
    return InputImage(file.getvalue())


def _footage(video: VideoShape) -> Footage:
    frames = torch.zeros(1, video.num_frames, video.height, video.width, 3, dtype=torch.uint8)
    silence = Waveform(torch.zeros(1, 2, round(video.seconds * SAMPLE_RATE)), SAMPLE_RATE)
    return Footage(encode_chunks([frames], frame_rate=video.frame_rate, audio=silence))
