"""Define the pipeline `keyframe_interpolation`, which generates the video between given images.

Each image has a frame number. The images are conditioning for both stage 1 and stage 2.
"""

import math
from dataclasses import replace
from functools import partial
from typing import TYPE_CHECKING, Literal

from pydantic import Field

from aiprod_components.calls import EncodeImage, Guide, Pin
from aiprod_components.errors import InvalidRequestError
from aiprod_components.families.base import Family
from aiprod_components.pipelines.features.chunks import ChunkRecorder, Conditioning, Stage1, StageChunk
from aiprod_components.pipelines.request.field_types import Keyframe
from aiprod_components.pipelines.request.guided_request import GuidedVideo
from aiprod_components.pipelines.request.mixins import Upscaled
from aiprod_components.pipelines.request.video_request import MediaByField
from aiprod_components.plan import PlanBuilder, Ref
from aiprod_components.values import InputImage

if TYPE_CHECKING:  # so that planning does not load torch
    from aiprod_components.tensors import Latents

MAX_KEYFRAMES = 16


class KeyframeInterpolation(Upscaled, GuidedVideo, frozen=True):
    """Images and text to video, in two stages: each image appears at a given frame, and the model fills in the rest."""

    pipeline: Literal["keyframe_interpolation"] = "keyframe_interpolation"
    keyframes: tuple[Keyframe, ...] = Field(
        min_length=1, max_length=MAX_KEYFRAMES, description="Images for single frames, each with the frame's number."
    )

    def cropped_uploads(self) -> MediaByField:
        """Return the images that are cropped to the video's size, by field: the first frame, then the keyframes in order."""
        in_order = sorted(enumerate(self.keyframes), key=lambda each: each[1].frame)  # (index in the request, keyframe)
        keyframes = {f"keyframes.{index}": keyframe.picture for index, keyframe in in_order}
        return {**super().cropped_uploads(), **keyframes}

    def frame_count_limits(self, family: Family) -> tuple[int, float]:
        """Return the min and max number of frames: the video must reach its last keyframe."""
        return max(keyframe.frame for keyframe in self.keyframes) + 1, math.inf

    def check(self, family: Family) -> None:
        """Raise InvalidRequestError for a keyframe beyond the video's end, or for two images for one frame."""
        super().check(family)
        # The request's field `image` is an image for frame 0.
        numbers = [keyframe.frame for keyframe in self.keyframes] + ([0] if self.image is not None else [])
        for number in numbers:
            if number >= self.num_frames:
                raise InvalidRequestError(
                    f"keyframes: frame must be 0 to {self.num_frames - 1} in a video of {self.num_frames} frames, got {number}",
                    field="keyframes",
                )
            if numbers.count(number) > 1:
                raise InvalidRequestError(f"keyframes: two images are for frame {number}; give each its own frame", field="keyframes")

    def record(self, steps: PlanBuilder, family: Family) -> None:
        """Add the calls of stage 1 and stage 2 to the plan. In both stages, `_condition` adds the keyframes."""
        condition = partial(self._condition, antialias=family.antialiases_keyframes)
        stage1 = Stage1(self.sampling_of(family, is_draft=True), self.loras_of("denoiser", family), condition)
        ChunkRecorder(self, steps, family).two_stages(stage1, upscale=self.upscale, condition_refiner=condition)

    def _condition(self, steps: PlanBuilder, target: StageChunk, *, antialias: bool) -> Conditioning:
        """Pin the image for the first frame (hold its latents fixed), and add the others as guides (extra conditioning tokens).

        Only the video's first latent frame stands for a single frame, so only that one can be replaced by an image.
        """
        chunk = target.chunk
        video = target.video
        given = Conditioning()
        encoded: dict[InputImage, Ref[Latents]] = {}
        for number, keyframe in enumerate(self._images(), start=1):
            if not chunk.shows(keyframe.frame):
                continue
            name = chunk.name(f"keyframe{target.suffix}_{number}")
            if keyframe.picture not in encoded:
                call = EncodeImage(keyframe.picture, video.height, video.width, antialias)
                encoded[keyframe.picture] = steps.add(name, call)
            latents = encoded[keyframe.picture]
            frame = keyframe.frame - chunk.start
            if frame == 0 and chunk.index == 0:
                given = replace(given, pins=(*given.pins, Pin(latents, 0, keyframe.strength)))
            else:
                guide = Guide(latents, replace(video, num_frames=1), frame, keyframe.strength)
                given = replace(given, guides=(*given.guides, guide))
        return given

    def _images(self) -> list[Keyframe]:
        """All images in the order of their frames, with `image` for frame 0."""
        first = [] if self.image is None else [Keyframe(picture=self.image.picture, frame=0, strength=self.image.strength)]
        return sorted([*first, *self.keyframes], key=lambda keyframe: keyframe.frame)
