"""Define `ti2vid_two_stages`, the recommended pipeline for text-to-video and image-to-video.

Stage 1 denoises at half size. Its latents are then upsampled, and stage 2 refines them.
"""

from typing import Literal

from aiprod_components.families.base import Family
from aiprod_components.pipelines.features.chunks import ChunkRecorder, Stage1, first_frame
from aiprod_components.pipelines.request.guided_request import GuidedVideo
from aiprod_components.pipelines.request.mixins import Upscaled
from aiprod_components.plan import PlanBuilder


class TI2VidTwoStages(Upscaled, GuidedVideo, frozen=True):
    """Text (and a first frame) to video in two stages: a draft at half size, then upscaled and refined."""

    pipeline: Literal["ti2vid_two_stages"] = "ti2vid_two_stages"

    def record(self, steps: PlanBuilder, family: Family) -> None:
        """Add the calls of both stages to the plan. The request's image, if any, conditions both."""
        condition = first_frame(self)
        sampling = self.sampling_of(family, is_draft=True)  # stage 1 makes the draft, which stage 2 refines
        stage1 = Stage1(sampling, self.loras_of("denoiser", family), condition)
        ChunkRecorder(self, steps, family).two_stages(stage1, upscale=self.upscale, condition_refiner=condition)
