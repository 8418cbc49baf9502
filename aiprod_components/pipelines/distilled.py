"""Define `distilled`, the fastest pipeline.

Stage 1 takes a few fixed sampler steps with distilled weights. Its latents are then upsampled, and refined in stage 2.
"""

from typing import Literal

from aiprod_components.families.base import Family
from aiprod_components.pipelines.features.chunks import ChunkRecorder, distilled_stage1, first_frame
from aiprod_components.pipelines.request.mixins import Upscaled
from aiprod_components.plan import PlanBuilder


class Distilled(Upscaled, frozen=True):
    """Text (and a first frame) to video in 8 predefined steps without guidance, then refinement."""

    pipeline: Literal["distilled"] = "distilled"

    def record(self, steps: PlanBuilder, family: Family) -> None:
        """Add the calls of stage 1 and stage 2 to the plan. If the request has an image, both stages use it as the first frame."""
        condition = first_frame(self)
        stage1 = distilled_stage1(self, family, condition=condition)
        # `ChunkRecorder` splits a long video into chunks, and adds the calls for each. A short video is a single chunk.
        ChunkRecorder(self, steps, family).two_stages(stage1, upscale=self.upscale, condition_refiner=condition)
