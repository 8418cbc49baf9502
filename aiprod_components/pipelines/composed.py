"""Plan a plugin's pipeline: a function that chains whole videos of the served models, and the plugin's stages.

The function gets a `Graph`. Each of the graph's methods adds steps to one plan, and returns a `Clip` that stands for their result.
"""

from collections.abc import Callable, Mapping
from dataclasses import dataclass, field, replace
from typing import Any, ClassVar, Literal

from pydantic import BaseModel, Field

from aiprod_components.errors import InvalidRequestError, PluginError
from aiprod_components.families.base import Family
from aiprod_components.pipelines.features.plugin_stages import StageUse, find_encoding, steps_since_sampling, with_stage
from aiprod_components.pipelines.request.mixins import Sized
from aiprod_components.pipelines.request.prompt_warnings import warn_of_truncation
from aiprod_components.pipelines.request.video_request import VideoRequest
from aiprod_components.plan import OtherFamily, Plan, PlanBuilder, Step, begin_with
from aiprod_components.values import Footage, InputImage, Upload, VideoShape, footage_shape

# The type of `parse_request`. It is passed in, since the package that defines it imports this module.
ParseRequest = Callable[..., VideoRequest]
# The request fields that `Graph.generate` refuses, each with the hint for its error.
REFUSED_GENERATE_FIELDS = {
    "draft": "ask for fewer steps or a smaller size instead",
    "output_format": "leave it out; the request chooses the result's format",
    "first_frame_model": "generate that frame as a clip, and give it as input_reference",
}


@dataclass(frozen=True)
class Clip:
    """A video or an image that the job will make. `shape` is its size, length and frame rate."""

    shape: VideoShape
    plan: Plan = field(repr=False)  # the steps that make it; not for plugins


class Graph:
    """What a plugin's pipeline knows of a request, and the means to plan it. Nothing is computed yet.

    Attributes:
      model: The name of the model that the request is for.
      prompt: The request's prompt.
      seed: Its seed.
      video: The shape that it asks for.
      fields: The plugin's request fields.
    """

    def __init__(
        self, request: VideoRequest, fields: BaseModel, *, family: Family, families: Mapping[str, Family], parse_request: ParseRequest
    ) -> None:
        self.model = family.name
        self.prompt = request.prompt
        self.seed = request.seed
        self.video = request.video
        self.fields: Any = fields
        self._request = request
        self._parse_request = parse_request
        self._family = family
        self._families = {**families, family.name: family}

    def generate(self, model: str, prompt: str, **settings: Any) -> Clip:
        """Let a served model make a video. `model` is MODEL or MODEL/PIPELINE.

        `settings` are the fields of a request, such as `size="64x64"`, `num_frames` and `fps`. The seed is by default this request's.
        `input_reference` and `reference_video` take an earlier clip. A size or length that the model cannot make becomes the nearest.
        """
        name, _, pipeline = model.partition("/")
        if name not in self._families:
            problem = f"pipeline {self._request.pipeline} needs the model {name}, and the models are {', '.join(self._families)}"
            raise InvalidRequestError(problem, field="pipeline", hint="have the operator serve it too")
        family = self._families[name]
        fields, sources = _request_fields(settings)
        fields = {"prompt": prompt, "seed": self.seed, **fields, **({"pipeline": pipeline} if pipeline else {})}
        if refused := next((name for name in REFUSED_GENERATE_FIELDS if name in settings), None):
            raise PluginError(f"pipeline {self._request.pipeline} gives {refused} to `generate`", hint=REFUSED_GENERATE_FIELDS[refused])
        if of_plugin := next((name for name in family.plugins.field_names if name in settings), None):
            problem = f"pipeline {self._request.pipeline} gives the plugin's field {of_plugin} to `generate`, which runs no stage"
            raise PluginError(problem, hint="give it to `run`")
        try:
            request = self._fitted_request(fields, family)
            plan = request.plan_without_plugin_stages(family)
        except InvalidRequestError as error:  # the client may not have sent the field that it names
            field = error.field if error.field in type(self._request).model_fields else "pipeline"
            raise type(error)(f"pipeline {self._request.pipeline} asks {model}: {error.problem}", field=field, hint=error.hint) from error
        for upload, (setting, clip) in sources.items():
            plan = begin_with(plan, clip.plan, name=setting, instead_of=upload)
        earlier = [clip.plan for _, clip in sources.values()]
        prompts = (*(text for each in earlier for text in each.prompts), *request.prompts)
        losses = (*(loss for each in earlier for loss in each.losses), *warn_of_truncation(prompt, field="prompt", family=family))
        return Clip(request.finished_video, replace(self._as_own(plan), prompts=prompts, losses=losses))

    def run(self, stage: str, clip: Clip, **fields: Any) -> Clip:
        """Let a plugin's stage change a clip, whatever its `when` says. `fields` replace those of the request."""
        plugins = self._family.plugins
        if stage not in plugins.stage_names:
            raise PluginError(f"pipeline {self._request.pipeline} runs the stage {stage!r}, which no plugin of {self.model} has")
        use, declared = plugins.find_stage(stage)
        if unknown := [name for name in fields if name not in use.fields_model.model_fields]:
            raise PluginError(f"pipeline {self._request.pipeline} gives stage {stage} the field {unknown[0]}, which {use.name} lacks")
        given = {name: getattr(self._request, name) for name in use.fields_model.model_fields} | fields
        plan = with_stage(clip.plan, StageUse(use.name, declared, use.fields_model.model_validate(given), self.prompt, self.seed))
        return Clip(plan.shape or clip.shape, plan)

    def _fitted_request(self, fields: dict[str, Any], family: Family) -> VideoRequest:
        seconds = fields.pop("seconds", None)
        request = self._parse_request(fields, family=family)
        if seconds is None or "num_frames" in fields:
            return request.fitted(family)
        frames = seconds * request.frame_rate
        return request.model_copy(update={"num_frames": max(round(frames), 1)}).fitted(family, frames=frames)

    def _as_own(self, plan: Plan) -> Plan:
        """Return another family's plan as a plan of the request's family, which names the other family in its steps."""

        def moved(step: Step) -> Step:
            family = step.other_family or OtherFamily(plan.family, plan.grid)
            return replace(step, other_family=None if family.name == self.model else family)

        return Plan(self.model, self._request.pipeline, self._family.grid, tuple(map(moved, plan.steps)))


def plan_of(clip: Clip) -> Plan:
    """Return the plan that makes a clip."""
    return replace(clip.plan, shape=clip.shape)


def check_watermark(plan: Plan, families: Mapping[str, Family]) -> None:
    """Raise PluginError if a video would lack the watermark of the request's model, or of the model that makes its frames.

    Only the model whose stage encodes the file marks it.
    """

    def family_of(step: Step) -> str:
        return plan.family if step.other_family is None else step.other_family.name

    steps = steps_since_sampling(plan)
    encoding = find_encoding(plan)
    encoder = family_of(steps[-1] if encoding is None else encoding[0])
    marked = [name for name in (plan.family, family_of(steps[-1])) if families[name].watermark is not None]
    if marked and families[encoder].watermark is None:
        problem = f"pipeline {plan.pipeline} would lose the watermark of {marked[0]}, since {encoder} encodes its video"
        raise PluginError(problem, field="pipeline", hint=f"have the operator give {encoder} a watermark too")


def _request_fields(settings: Mapping[str, Any]) -> tuple[dict[str, Any], dict[Upload, tuple[str, Clip]]]:
    """Return settings under the names that a pipeline's request has for them.

    Each clip becomes a placeholder for an upload. The second result has the setting and the clip that each placeholder stands for.
    """
    fields = dict(settings)
    sources: dict[Upload, tuple[str, Clip]] = {}
    if "size" in fields:
        fields["width"], fields["height"] = map(int, fields.pop("size").split("x"))
    if "fps" in fields:
        fields["frame_rate"] = fields.pop("fps")
    if (clip := fields.pop("input_reference", None)) is not None:
        if clip.shape.num_frames > 1:
            raise PluginError(f"input_reference must be a clip of one frame, got {clip.shape.num_frames}", hint="make it with num_frames=1")
        image = InputImage(b"made for input_reference", clip.shape.width / clip.shape.height)
        sources[image] = "input_reference", clip
        fields["image"] = {"picture": image}
    if (clip := fields.pop("reference_video", None)) is not None:
        shape = clip.shape
        encoding = find_encoding(clip.plan)
        has_audio = encoding is not None and encoding[1].sound is not None
        footage = Footage(b"made for reference_video", footage_shape(shape, has_audio=has_audio))
        sources[footage] = "reference_video", clip
        fields = {"num_frames": shape.num_frames, "frame_rate": shape.frame_rate, **fields, "reference_video": {"footage": footage}}
    return fields, sources


class Composed(Sized, frozen=True):
    """The request of a plugin's pipeline. `with_plugins.py` makes a subclass for each, and plans it."""

    has_stage_2: ClassVar[bool] = False

    output_format: Literal["mp4", "png", "webp", "jpeg"] | None = Field(
        default=None, description="By default mp4, or png if the pipeline makes a single frame."
    )
    mute: bool = Field(default=False, description="Deliver the video without audio.")

    @classmethod
    def family_error(cls, family: Family) -> InvalidRequestError | None:
        return None  # only the families of its plugin have this class

    def record(self, steps: PlanBuilder, family: Family) -> None:
        raise InvalidRequestError(f"pipeline {self.pipeline} is a plugin's, and cannot be a part of another", field="pipeline")
