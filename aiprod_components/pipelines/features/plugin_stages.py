"""Add a plugin's stage to the end of a plan.

- A stage on latents runs before the VAE decoder, once for each chunk of a long video.
- A stage on frames runs after it. The decoder then returns raw frames, and the last such stage encodes the file.
- A stage on the file runs last.
"""

from dataclasses import dataclass, replace
from typing import Any, cast

from pydantic import BaseModel

from aiprod_components.calls import DecodeVideo
from aiprod_components.calls.decoding import RAW_FRAMES, WriteFrames
from aiprod_components.calls.plugin_stages import RunPluginStage
from aiprod_components.declarations import FRAMES, LATENTS, Stage
from aiprod_components.errors import InvalidRequestError, PluginError
from aiprod_components.plan import Call, Plan, Ref, Step, steps_needed
from aiprod_components.plugins import wrap_plugin_errors
from aiprod_components.values import NPY, Loss, VideoShape, check_npy_size

MAX_RAW_BYTES = 4_000_000_000  # max size of the raw frames that pass between two stages, through the object store
MAX_SIDE = 8192  # max width or height of a frame that the video encoders accept


@dataclass(frozen=True)
class StageUse:
    """A plugin's stage, with its inputs from one request: the plugin's request fields, the prompt and the seed."""

    plugin: str
    stage: Stage
    fields: BaseModel
    prompt: str
    seed: int

    @property
    def title(self) -> str:
        return f"stage {self.stage.name} of plugin {self.plugin}"

    @property
    def is_wanted(self) -> bool:
        with wrap_plugin_errors(f"`when` of {self.title}"):
            return bool(self.stage.when(self.fields))

    def call(self, source: Ref[Any], given: VideoShape) -> RunPluginStage:
        """Return the call that changes `source`, a video of the shape `given`."""
        stage = self.stage
        with wrap_plugin_errors(f"`shape` of {self.title}"):
            video = stage.shape(given, self.fields)
            counts = (video.num_frames, video.height, video.width)
            is_valid = all(isinstance(count, int) and count > 0 for count in counts) and video.frame_rate > 0
        if not is_valid:
            raise PluginError(f"`shape` of {self.title} is {video}", hint="it must have whole frames and pixels, and a frame rate above 0")
        fields = self.fields.model_dump_json(round_trip=True)
        return RunPluginStage(stage.name, stage.takes, stage.cost, source, given, video, fields, self.prompt, self.seed)


def with_stage(plan: Plan, use: StageUse) -> Plan:
    """Return the plan with a plugin's stage added. Raises InvalidRequestError if the plan's result does not suit the stage."""
    *earlier, last = plan.steps
    taken = {step.name for step in plan.steps}

    def unused(name: str) -> str:
        free = next(each for each in (name, *(f"{name}_{number}" for number in range(2, len(taken) + 3))) if each not in taken)
        taken.add(free)
        return free

    call = last.call
    if use.stage.takes == LATENTS:
        if not isinstance(call, DecodeVideo) or isinstance(call, WriteFrames) or last.other_family is not None:
            raise _unsuited(use, plan)
        calls = {step.name: step.call for step in earlier}
        clips = cast("tuple[Ref[Any], ...]", call.clips)
        shapes = [call.video] if len(clips) == 1 else [_shape_of(calls[clip.step]) for clip in clips]
        changed = [Step(unused(use.stage.name), use.call(clip, shape)) for clip, shape in zip(clips, shapes, strict=True)]
        # Chunks that the VAE has decoded already do not show the change, so all are decoded again.
        decode = replace(call, clips=tuple(Ref[Any](step.name) for step in changed), decoded=(), decoded_frames=0)
        return steps_needed(replace(plan, steps=(*earlier, *changed, replace(last, call=decode))))
    added = use.call(Ref(last.name), _shape_of(call))
    if use.stage.takes == FRAMES:
        if (split := split_encoding(call)) is None:
            raise _unsuited(use, plan)
        raw, encoding = split
        added = replace(added, encoding=replace(encoding, video=added.video))
        _check_frames(added, use, container=encoding.container)
        last = replace(last, call=raw)
        plan = replace(plan, losses=(*plan.losses, *_audio_losses(added, use)))
    elif npy_shape(call) is not None:
        raise InvalidRequestError(f"{use.title} works on an mp4 or an image, not on npy", field="output_format", hint="ask for mp4")
    return replace(plan, steps=(*earlier, last, Step(unused(use.stage.name), added)), shape=added.video)


def with_format(plan: Plan, *, container: str | None, mute: bool) -> Plan:
    """Return the plan with another format of its result (None: the same), or without audio. Raises InvalidRequestError."""
    if (found := find_encoding(plan)) is None:
        if mute or container not in (None, "mp4"):
            field = "mute" if mute else "output_format"
            raise InvalidRequestError(f"{field}: another server encodes the video of {plan.pipeline}; leave it out", field=field)
        return plan
    step, encoding = found
    encoding = replace(encoding, container=container or encoding.container)
    video = encoding.video
    is_mp4 = encoding.container == "mp4"
    if (video.width % 2 or video.height % 2) if is_mp4 else video.num_frames > 1:
        problem = f"output_format {encoding.container} cannot hold what pipeline {plan.pipeline} makes ({video.describe()})"
        raise InvalidRequestError(problem, field="output_format", hint="leave it out")
    if mute or not is_mp4:
        encoding = replace(encoding, sound=None, kept_audio=None)
        plan = replace(plan, losses=tuple(loss for loss in plan.losses if loss.field != "mute"))
    call = replace(step.call, encoding=encoding) if isinstance(step.call, RunPluginStage) else encoding
    return steps_needed(replace(plan, steps=tuple(replace(each, call=call) if each is step else each for each in plan.steps)))


def npy_shape(call: Call[Any]) -> VideoShape | None:
    """Return the shape of a call's result if that is an npy file, else None."""
    encoding = call.encoding if isinstance(call, RunPluginStage) else call
    return encoding.video if isinstance(encoding, DecodeVideo) and encoding.container == NPY else None


def steps_since_sampling(plan: Plan) -> list[Step]:
    """Return the steps that make the plan's result from its last latents, the last step first. They end with the sampling step."""
    steps = {step.name: step for step in plan.steps}
    found = [steps[plan.output]]
    while isinstance(call := found[-1].call, RunPluginStage | DecodeVideo):
        found.append(steps[cast("Ref[Any]", call.source if isinstance(call, RunPluginStage) else call.clips[0]).step])
    return found


def find_encoding(plan: Plan) -> tuple[Step, DecodeVideo] | None:
    """Return the step that watermarks and encodes the plan's result, and how it encodes. None: another server does."""
    for step in steps_since_sampling(plan):
        encoding = step.call.encoding if isinstance(step.call, RunPluginStage) else step.call
        if isinstance(encoding, DecodeVideo):
            return step, encoding
    return None


def _shape_of(call: Call[Any]) -> VideoShape:
    """Return the shape of a call's result. Every call that gives latents, frames or a file has it as `video`."""
    return cast(DecodeVideo, call).video


def split_encoding(call: Call[Any]) -> tuple[Call[Any], DecodeVideo] | None:
    """Split a call that gives a file into the call that gives raw frames, and the description of their encoding. None: it has no frames."""
    if isinstance(call, RunPluginStage) and call.encoding is not None:
        return replace(call, encoding=None), call.encoding
    if not isinstance(call, DecodeVideo):
        return None
    raw = replace(call, container=RAW_FRAMES, sound=None, picture=None, drafts=(), enough=0.0, kept_audio=None)
    encoding = DecodeVideo((), call.video, container=call.container, sound=call.sound, drafts=call.drafts, enough=call.enough)
    return raw, replace(encoding, kept_audio=call.kept_audio)


def _check_frames(call: RunPluginStage, use: StageUse, *, container: str) -> None:
    """Raise InvalidRequestError if a stage's frames are too many to send to it, or its result cannot be encoded."""
    if (raw_bytes := 3 * call.given.pixels) > MAX_RAW_BYTES:
        problem = f"{use.title} would get {raw_bytes / 1e9:.1f} GB of frames, and the limit is {MAX_RAW_BYTES / 1e9:g} GB"
        raise InvalidRequestError(problem, field="num_frames", hint="ask for a shorter or smaller video")
    video = call.video
    if container == NPY:
        check_npy_size(video)
    elif container != "mp4" and video.num_frames > 1:
        raise InvalidRequestError(f"{use.title} makes {video.num_frames} frames of one", field="output_format", hint="ask for mp4")
    is_odd = container == "mp4" and (video.width % 2 or video.height % 2)
    if is_odd or max(video.width, video.height) > MAX_SIDE:
        problem = f"{use.title} would make {video.width}x{video.height}, and the sides must be even and at most {MAX_SIDE}"
        raise InvalidRequestError(problem, field="width", hint="ask for another size")


def _audio_losses(call: RunPluginStage, use: StageUse) -> list[Loss]:
    """Return a loss if a stage changes the duration of a video with audio. Only the plugin knows how the audio would have to follow."""
    before, after = call.given, call.video
    frame_seconds = 1 / min(before.frame_rate, after.frame_rate)
    has_audio = call.encoding is not None and call.encoding.sound is not None
    if not has_audio or abs(after.seconds - before.seconds) < frame_seconds:
        return []
    change = f"{use.title} makes {after.seconds:.3g} s of {before.seconds:.3g} s, and the audio would only be cut or padded"
    return [Loss(f"mute: {change}; set mute to true", field="mute")]


def _unsuited(use: StageUse, plan: Plan) -> InvalidRequestError:
    problem = f"{use.title} works on {use.stage.takes}, which pipeline {plan.pipeline} of {plan.family} does not have at that point"
    return InvalidRequestError(problem, field="pipeline", hint="ask for another pipeline, or leave the plugin's fields out")
