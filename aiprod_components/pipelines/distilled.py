"""Define `distilled`, the fastest pipeline: stage 1 takes a few fixed steps, then its latents are upsampled and
refined.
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
        """Add the calls of both stages to the plan. The request's image, if any, conditions both."""
        condition = first_frame(self)
        stage1 = distilled_stage1(self, family, condition=condition)
        ChunkRecorder(self, steps, family).two_stages(stage1, upscale=self.upscale, condition_refiner=condition)
