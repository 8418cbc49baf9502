"""Define the pipeline `ic_lora`: video-to-video with an in-context LoRA.

Stage 1 follows a control signal: the edges, depth, pose or motion of a reference video, or motion tracks that the
client draws.
"""

import math
from collections.abc import Collection, Mapping
from dataclasses import replace
from typing import TYPE_CHECKING, Any, Literal, Self

from pydantic import Field

from aiprod_components.calls import DrawFlow, EncodeFootage, Guide
from aiprod_components.errors import InvalidRequestError
from aiprod_components.families.base import Family
from aiprod_components.lora.description import LIST_SEPARATOR, LoraFile
from aiprod_components.media.footage import probe_footage
from aiprod_components.pipelines.features.chunks import Chunk, ChunkRecorder, Conditioning, StageChunk, distilled_stage1, first_frame
from aiprod_components.pipelines.optical_flow import estimate_flow
from aiprod_components.pipelines.request.field_types import UPSCALES, Reference
from aiprod_components.pipelines.request.flow_field import FlowField, check_flow, guide_by_flow
from aiprod_components.pipelines.request.lora_warnings import warn_of_skipped_layers
from aiprod_components.pipelines.request.mixins import Upscaled
from aiprod_components.pipelines.request.nearest_sizes import Size
from aiprod_components.pipelines.request.source_clip import audio_warnings, check_clip_length, has_readable_audio, max_frames_from_clip
from aiprod_components.pipelines.request.tracks import MAX_TRACKS, Points, check_tracks, guide_by_images, guide_by_lines
from aiprod_components.pipelines.request.video_request import MediaByField
from aiprod_components.pipelines.retake import defaults_of_reference
from aiprod_components.plan import PlanBuilder, Ref
from aiprod_components.values import Footage, FootageShape, InputAudio, VideoShape

if TYPE_CHECKING:
    from aiprod_components.tensors import Latents

# The images of these controls show the outlines of objects. So a LoRA that was trained on edges can follow them too.
CONTROLS_WITH_EDGES = ("flow", "depth")
MIN_FLOW_SIDE = 128  # min side in pixels at which optical flow is estimated


class ICLora(Upscaled, frozen=True):
    """Video-to-video with an in-context LoRA, in 8 predefined steps. Follows a reference video's edges, depth or motion, or tracks."""

    pipeline: Literal["ic_lora"] = "ic_lora"
    reference_video: Reference | None = Field(default=None, description="Video to follow. Required, except with tracks or flow.")
    reference_shows: Literal["scene", "control"] = Field(
        default="scene",
        description="`scene`: reference_video is an ordinary video, and the control signal is extracted from it. `control`: "
        "reference_video is the control signal itself, frame by frame. For `control: flow`, the pipeline optical_flow makes such a video.",
    )
    tracks: tuple[Points, ...] = Field(
        default=(),
        max_length=MAX_TRACKS,
        description="Paths to follow, instead of a reference_video. Each object has a list of points [frame, x, y], in pixels from the "
        "video's top left corner. Between two points, the object moves at constant speed.",
    )
    flow: FlowField | None = Field(
        default=None,
        description="Motion to follow, instead of a reference_video: a .npy file in base64, of shape (num_frames - 1, rows, columns, 2). "
        "Each cell of that grid says how many pixels of the video it moves right and down until the next frame.",
    )
    control: str = Field(
        default="canny",
        description="What to follow, such as canny (edges) or flow (motion). A model's `abilities.control` lists its controls. "
        "If the field tracks or flow is given, the default is that field's name.",
    )
    control_scale: float = Field(default=1.0, ge=-2, le=2, allow_inf_nan=False, description="Scale of the LoRA that `control` selects.")
    control_strength: float = Field(
        default=1.0, ge=0, le=1, allow_inf_nan=False, description="How closely to follow the control: 0 is not at all, 1 is closest."
    )
    keep_sound: bool = Field(default=False, description="Keep the audio of reference_video, if it has any, instead of making new audio.")

    @classmethod
    def derived_defaults(cls, given: Mapping[str, Any], family: Family) -> dict[str, Any]:
        """Return the defaults that depend on the fields that the client has `given`.

        `control` defaults to "tracks" or "flow" if that field is given. If the reference video is the control signal
        itself, its size, frame rate and length are the defaults, or the nearest values that the family supports.
        """
        control_default = next(({"control": name} for name in ("tracks", "flow") if given.get(name)), {})
        shape_defaults = defaults_of_reference(given, family) if given.get("reference_shows") == "control" else {}
        return {"keep_sound": True, **control_default, **shape_defaults}

    def drop_unused_defaults(self, given: Collection[str]) -> Self:
        """Turn `keep_sound` off unless there is a reference video with audio."""
        shape = self.reference_video and probe_footage(self.reference_video.footage)
        return self if shape and (shape.sound_tracks or shape.sound_seconds) else self.model_copy(update={"keep_sound": False})

    def sides(self, family: Family) -> range:
        """Return the possible heights and widths. The control signal, which the LoRA may downscale, must fit the latent grid too."""
        possible = super().sides(family)
        control = self._find_lora(family)
        if control is None:
            return possible
        numerator, denominator, _ = UPSCALES[self.upscale]
        multiple = math.lcm(possible.step, family.grid.space * control.downscale * numerator // denominator)
        return range(-(-possible.start // multiple) * multiple, possible.stop, multiple)

    def cropped_uploads(self) -> MediaByField:
        if self.reference_video is None:
            return super().cropped_uploads()
        return {"reference_video": self.reference_video.footage, **super().cropped_uploads()}

    def size_for_media(self, family: Family) -> Size | None:
        """Keep the size of a control video, and the size in whose pixels tracks or a flow are given."""
        if self.tracks or self.flow or self.reference_shows == "control":
            return None
        return super().size_for_media(family)

    def trimmed_uploads(self) -> dict[str, Footage | InputAudio]:
        return {} if self.reference_video is None else {"reference_video": self.reference_video.footage}

    def frame_count_limits(self, family: Family) -> tuple[int, float]:
        if self.reference_video is None:
            return 1, math.inf
        return 1, max_frames_from_clip(self.reference_video.footage, frame_rate=self.frame_rate, grid=family.grid)

    def check(self, family: Family) -> None:
        super().check(family)
        if self.tracks:
            check_tracks(self.tracks, self.video)
            if self.reference_video is not None:
                raise InvalidRequestError("tracks and reference_video both say what to follow; leave one out", field="tracks")
        if self.flow:
            check_flow(self.flow, self.video)
            if self.tracks or self.reference_video is not None:
                other = "tracks" if self.tracks else "reference_video"
                raise InvalidRequestError(f"flow and {other} both say what to follow; leave one out", field="flow")
        if self._moves_images(family):
            return
        lora = self._lora(family)
        numerator, denominator, _ = UPSCALES[self.upscale]
        for field, side in (("height", self.height), ("width", self.width)):
            draft = side * denominator // numerator
            multiple = family.grid.space * lora.downscale
            if draft % multiple:
                whole = multiple * numerator // denominator
                raise InvalidRequestError(f"{field} must be a multiple of {whole} for control {self.control}, got {side}", field=field)
        if self.flow:
            if (lora.control or "").partition(LIST_SEPARATOR)[0] != "flow":
                raise InvalidRequestError(f"flow is for control flow, and control is {self.control}; leave one out", field="flow")
        elif not self.tracks:
            self._check_reference(lora, family)
        elif lora.control != "tracks":
            raise InvalidRequestError(f"tracks are for control tracks, and control is {self.control}; leave one out", field="tracks")

    def _find_lora(self, family: Family) -> LoraFile | None:
        """Return the LoRA that `control` names, by its name or else by its control. One for edges also serves the
        controls in `CONTROLS_WITH_EDGES`.
        """
        controls = {name: lora for name, lora in family.loras.items() if lora.control is not None}
        if lora := controls.get(self.control) or _find_control_lora(self.control, controls):
            return lora
        edges = _find_control_lora("canny", controls) if self.control in CONTROLS_WITH_EDGES else None
        return None if edges is None else replace(edges, control=f"{self.control}{LIST_SEPARATOR}canny")

    def _lora(self, family: Family) -> LoraFile:
        lora = self._find_lora(family)
        if named := lora or family.loras.get(self.control):
            named.check_settled()
        if lora is None:
            if self.control == "tracks" and not self.tracks:
                raise InvalidRequestError("tracks is required for control tracks", field="tracks")
            if self.control == "tracks":
                message = f"image is required for tracks: {family.name} moves the things of a first frame, and has no LoRA that draws them"
                raise InvalidRequestError(message, field="image")
            there = ", ".join(controls_of(family))
            raise InvalidRequestError(f"control {self.control!r} is unknown to {family.name}; there is {there}", field="control")
        if lora.fault is not None:
            raise InvalidRequestError(f"control {self.control!r} does not belong to {family.name}: {lora.fault}", field="control")
        return lora

    def _moves_images(self, family: Family) -> bool:
        """Return whether tracks are followed by moving objects of the first frame, because there is no LoRA for tracks."""
        return bool(self.tracks) and self.control == "tracks" and self.image is not None and self._find_lora(family) is None

    def _check_reference(self, lora: LoraFile, family: Family) -> None:
        if self.reference_video is None:
            missing = "tracks" if lora.control == "tracks" else "reference_video"
            raise InvalidRequestError(f"{missing} is required for control {self.control}", field=missing)
        footage = self.reference_video.footage
        check_clip_length(footage, num_frames=self.num_frames, frame_rate=self.frame_rate, grid=family.grid, field="reference_video")
        follows = (lora.control or "").partition(LIST_SEPARATOR)[0]
        if self.reference_shows == "control":
            self._check_shown(probe_footage(footage), family)
        elif follows == "depth" and not family.has_flat_world:
            family.depth_model()

    def _check_shown(self, shape: FootageShape, family: Family) -> None:
        """Refuse a control video whose shape does not match this video: it would be cut."""
        frames = shape.frames_at(self.frame_rate) - 1  # without the one that may be missing
        if frames >= self.num_frames + family.grid.time:
            raise InvalidRequestError(
                f"reference_video shows the control for {frames} frames, and the video has {self.num_frames}; make them equally long",
                field="reference_video",
            )
        if abs(shape.width * self.height / shape.height - self.width) >= self.sides(family).step:
            raise InvalidRequestError(
                f"reference_video shows the control at {shape.width}x{shape.height}, and the video is {self.width}x{self.height}; "
                "give them the same shape",
                field="reference_video",
            )

    def warnings_for(self, family: Family) -> list[str]:
        said = super().warnings_for(family)
        if self.reference_video is not None and self.keep_sound and self.has_audio_track:
            said += audio_warnings(self.reference_video.footage)
        lora = self._find_lora(family)
        return said if lora is None else [*said, *warn_of_skipped_layers(lora, field="control")]

    def ineffective_fields(self, family: Family) -> dict[str, str]:
        idle = super().ineffective_fields(family)
        if self.reference_video is None and self.reference_shows != "scene":
            idle["reference_shows"] = "there is no reference_video"
        if self.control_scale != 1 and (self._moves_images(family) or not self.control_strength):
            idle["control_scale"] = "no LoRA follows the control"
        return idle

    def record(self, steps: PlanBuilder, family: Family) -> None:
        first = first_frame(self, antialias=family.antialiases_keyframes)
        strength = self.control_strength * (1.0 if self.reference_video is None else self.reference_video.strength)
        lora = None if self._moves_images(family) else self._lora(family)

        def condition(steps: PlanBuilder, target: StageChunk) -> Conditioning:
            given = first(steps, target)
            return replace(given, guides=self._guides(steps, target, lora, family, strength=strength)) if strength else given

        stage1 = distilled_stage1(self, family, condition=condition)
        if strength and lora is not None:
            # Beside the distilled LoRA, as in LTX-2: that follows the reference better than many guided steps without it.
            stage1 = replace(stage1, loras=(*stage1.loras, lora.use(self.control_scale)))
        footage = self.reference_video and self.reference_video.footage
        is_kept = footage is not None and self.keep_sound and has_readable_audio(footage)
        recorder = ChunkRecorder(self, steps, family)
        recorder.two_stages(stage1, upscale=self.upscale, condition_refiner=first, sound=(lambda steps: footage) if is_kept else None)

    def _guides(
        self, steps: PlanBuilder, target: StageChunk, lora: LoraFile | None, family: Family, *, strength: float
    ) -> tuple[Guide, ...]:
        chunk = target.chunk
        video = target.video
        if lora is None:
            assert self.image is not None, "its things are moved"
            return guide_by_images(steps, self.tracks, chunk, video, first_frame=self.image.picture, strength=strength)
        size = replace(video, height=video.height // lora.downscale, width=video.width // lora.downscale)
        if self.flow:
            return (guide_by_flow(steps, self.flow, chunk, size, control=lora.control or "", strength=strength),)
        if self.reference_video is None:
            return (guide_by_lines(steps, self.tracks, chunk, size, strength=strength),)
        reference = self._reference(steps, self.reference_video.footage, chunk, size, family, control=lora.control or "")
        return (Guide(reference, size, 0, strength),)

    def _reference(
        self, steps: PlanBuilder, footage: Footage, chunk: Chunk, size: VideoShape, family: Family, *, control: str
    ) -> "Ref[Latents]":
        """Add the steps that encode the control images for one chunk of the reference video."""
        name = chunk.name("reference")
        follows, *edges = control.split(LIST_SEPARATOR)
        finds_poses = family.pose_estimator is not None or family.has_flat_world
        is_shown = self.reference_shows == "control" or follows == "tracks" or (follows == "pose" and not finds_poses)
        if is_shown and follows != "flow":
            return steps.add(name, EncodeFootage(footage, chunk.start, size, LIST_SEPARATOR.join(edges) or None))
        if is_shown or follows != "flow":
            return steps.add(name, EncodeFootage(footage, chunk.start, size, control))
        larger = -(-MIN_FLOW_SIDE // min(size.height, size.width))
        seen = replace(size, height=size.height * larger, width=size.width * larger)
        flows = estimate_flow(steps, footage, chunk.start, seen, name=f"{name}_flow")
        return steps.add(name, EncodeFootage(steps.add(f"{name}_motion", DrawFlow(flows, seen)), 0, size, control))


def controls_of(family: Family) -> list[str]:
    """Return what `control` can be for a family; nothing where it does not have this pipeline."""
    if ICLora.family_error(family) is not None:
        return []
    loras = {name: lora for name, lora in family.loras.items() if lora.control is not None and lora.fault is None}
    return list(dict.fromkeys([*loras, *(CONTROLS_WITH_EDGES if _find_control_lora("canny", loras) else ()), "tracks"]))


def _find_control_lora(control: str, loras: Mapping[str, LoraFile]) -> LoraFile | None:
    return next((lora for lora in loras.values() if lora.control == control and lora.fault is None), None)
