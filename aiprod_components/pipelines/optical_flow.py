"""Define the pipeline `optical_flow`, which estimates the motion in a video and shows it as colours."""

import math
from collections.abc import Mapping
from dataclasses import asdict, replace
from typing import TYPE_CHECKING, Any, ClassVar, Literal

from pydantic import Field

from aiprod_components.calls import DrawFlow, EstimateFlow
from aiprod_components.errors import InvalidRequestError
from aiprod_components.families.base import Family
from aiprod_components.media.footage import check_length, probe_footage
from aiprod_components.pipelines.request.field_types import Prompt, Reference
from aiprod_components.pipelines.request.mixins import AsMp4
from aiprod_components.pipelines.request.nearest_sizes import Sizes
from aiprod_components.pipelines.request.video_request import MAX_SEED
from aiprod_components.pipelines.retake import shape_of_reference
from aiprod_components.plan import PlanBuilder, Ref
from aiprod_components.values import Footage, InputAudio, VideoShape

if TYPE_CHECKING:  # so that planning does not load torch
    from aiprod_components import tensors

# The max number of pixels, summed over the frames, in one plan step. A longer video is split into several steps.
# A flow takes 4 bytes per pixel, so a step's flow takes at most 128 MB. With `mark_hidden`, the backward flow and occlusions add to that.
PIXELS_AT_ONCE = 2**25


class OpticalFlow(AsMp4, frozen=True):
    """The motion of a video as colours: the hue is the direction, the brightness the speed."""

    has_stage_2: ClassVar[bool] = False
    pipeline: Literal["optical_flow"] = "optical_flow"
    prompt: Prompt = Field(default="optical flow", description="A title for the video. It changes nothing.")
    num_frames: int = Field(description="Number of frames, at least 2. Default: the whole video, up to the model's limit.")
    seed: int = Field(default=0, ge=0, le=MAX_SEED, description="Changes nothing: nothing here is random.")
    reference_video: Reference = Field(description="The video whose motion is shown.")
    mark_hidden: bool = Field(default=False, description="Show occlusions in white: the pixels that are hidden in the next frame.")

    @classmethod
    def derived_defaults(cls, given: Mapping[str, Any], family: Family) -> dict[str, Any]:
        """Return the size, frame rate and length of `reference_video`, or the nearest values that the family supports."""
        shape = shape_of_reference(given, family)
        return {} if shape is None else asdict(shape)

    @classmethod
    def unsupported_fields(cls, family: Family) -> Mapping[str, str]:
        return {}  # no field is refused: even a model that takes no reference video can estimate its flow

    @classmethod
    def family_error(cls, family: Family) -> InvalidRequestError | None:
        if family.limits.max_frames == 1:
            return cls._pipeline_error(f"is for families that make videos, and {family.name} makes images", hint="name another model")
        return super().family_error(family)

    def lengths(self, family: Family) -> range:
        """Return the possible numbers of frames. Motion needs at least two frames."""
        return range(2, super().lengths(family).stop)

    def longer_hint(self, family: Family) -> str | None:
        return None  # no chunks are sampled

    def sizes(self, family: Family) -> Sizes:
        sides = self.sides(family)  # the possible values of both the width and the height
        return Sizes(sides, sides, family.limits.max_pixels)

    def trimmed_uploads(self) -> dict[str, Footage | InputAudio]:
        return {"reference_video": self.reference_video.footage}

    def frame_count_limits(self, family: Family) -> tuple[int, float]:
        return 2, probe_footage(self.reference_video.footage).frames_at(self.frame_rate)

    def check_shape(self, family: Family) -> None:
        if self.num_frames == 1:
            raise InvalidRequestError("num_frames must be 2 or more: motion leads from one frame to the next; got 1", field="num_frames")
        # No latents are made, so the lengths and sizes that only the denoiser needs do not count.
        grid = replace(family.grid, time=1)
        limits = replace(family.limits, min_frames=2)
        super().check_shape(replace(family, grid=grid, limits=limits, has_one_size=False, largest_size=None))

    def check(self, family: Family) -> None:
        super().check(family)
        shape = probe_footage(self.reference_video.footage)
        check_length(shape, num_frames=self.num_frames, frame_rate=self.frame_rate, field="reference_video")
        if self.reference_video.strength != 1:
            raise InvalidRequestError(
                f"reference_video: strength {self.reference_video.strength:g} changes nothing in {self.pipeline}; leave it out",
                field="reference_video",
            )

    def warnings_for(self, family: Family) -> list[str]:
        given = probe_footage(self.reference_video.footage)
        size = f"{self.width}x{self.height}"
        if math.isclose(given.width / given.height, self.width / self.height, rel_tol=0.01):
            return []
        return [f"the flow has {size} and shows the middle of the video's {given.width}x{given.height}; scale that to {size} to see all"]

    def record(self, steps: PlanBuilder, family: Family) -> None:
        flows = estimate_flow(steps, self.reference_video.footage, 0, self.video, both_ways=self.mark_hidden)
        steps.add("video", DrawFlow(flows, self.video))


def estimate_flow(
    steps: PlanBuilder, footage: Footage, start: int, video: VideoShape, *, both_ways: bool = False, name: str = "flow"
) -> "tuple[Ref[tensors.OpticalFlow], ...]":
    """Add the steps that estimate the motion in the frames of a clip from `start` on."""
    calls = [EstimateFlow(footage, start + first, replace(video, num_frames=end - first), both_ways) for first, end in _parts_of(video)]
    return tuple(steps.add(f"{name}_{number}" if number > 1 else name, call) for number, call in enumerate(calls, start=1))


def _parts_of(video: VideoShape) -> list[tuple[int, int]]:
    """Split a video into parts of at most about `PIXELS_AT_ONCE`, as (first frame, frame after the last).

    Each part begins with the last frame of the previous one, since flow is computed between neighbouring frames.
    """
    pairs = max(PIXELS_AT_ONCE // (video.height * video.width), 1)
    return [(first, min(first + pairs + 1, video.num_frames)) for first in range(0, video.num_frames - 1, pairs)]
