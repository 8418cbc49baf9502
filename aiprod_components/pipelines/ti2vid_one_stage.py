"""Define the pipeline `ti2vid_one_stage`: text-to-video or image-to-video in one stage at full size, without refinement."""

from typing import ClassVar, Literal

from aiprod_components.families.base import Family
from aiprod_components.pipelines.features.chunks import ChunkRecorder, Stage1, first_frame
from aiprod_components.pipelines.request.guided_request import GuidedVideo
from aiprod_components.plan import PlanBuilder


class TI2VidOneStage(GuidedVideo, frozen=True):
    """Text-to-video or image-to-video in one stage, without refinement."""

    has_stage_2: ClassVar[bool] = False
    pipeline: Literal["ti2vid_one_stage"] = "ti2vid_one_stage"

    def record(self, steps: PlanBuilder, family: Family) -> None:
        """Add the calls of stage 1 at full size, and the decoding, to the plan."""
        # Stage 1 gets the sampler's settings, the LoRAs, and the request's image (if any) as the first frame.
        # Its result is the final video, and not a draft for stage 2.
        stage1 = Stage1(self.sampling_of(family, is_draft=False), self.loras_of("denoiser", family), first_frame(self))
        # A long video is made in chunks. The recorder adds the calls for each chunk.
        ChunkRecorder(self, steps, family).one_stage(stage1)
