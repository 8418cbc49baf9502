"""The flow of a request: for each frame a grid of how far its parts move until the next one."""

from typing import Annotated

from pydantic import AfterValidator, Field

from aiprod_components.calls import EncodeFlow, Guide
from aiprod_components.errors import InvalidRequestError
from aiprod_components.pipelines.chunks import Chunk
from aiprod_components.plan import PlanBuilder
from aiprod_components.values import FlowGrid, VideoShape

MOST_VECTORS = 32_768  # a request is stored as JSON


def _check_grids(flow: tuple[FlowGrid, ...]) -> tuple[FlowGrid, ...]:
    rows, columns = {len(grid) for grid in flow}, {len(row) for grid in flow for row in grid}
    if len(rows) > 1 or len(columns) > 1 or 0 in rows | columns:
        raise ValueError("must have grids of one size, at least 1x1")
    if sum(len(row) for grid in flow for row in grid) > MOST_VECTORS:
        raise ValueError(f"must have at most {MOST_VECTORS} vectors (send a finer one as reference_video, with reference_shows=control)")
    return flow


Pixels = Annotated[float, Field(ge=-10_000, le=10_000, allow_inf_nan=False)]
FlowField = Annotated[tuple[tuple[tuple[tuple[Pixels, Pixels], ...], ...], ...], AfterValidator(_check_grids)]


def check_flow(flow: tuple[FlowGrid, ...], video: VideoShape) -> None:
    """Raises InvalidRequestError for the flow of a video of another length."""
    if len(flow) != video.num_frames - 1:
        message = f"flow must have a grid for each frame but the last: {video.num_frames - 1} for this video, got {len(flow)}"
        raise InvalidRequestError(message, field="flow")


def guide_by_flow(
    steps: PlanBuilder, flow: tuple[FlowGrid, ...], chunk: Chunk, size: VideoShape, *, control: str, strength: float
) -> Guide:
    """Guide a chunk by pictures of its flow, of this `size`."""
    grids = (*flow, flow[-1])[chunk.start : chunk.start + size.num_frames]
    call = EncodeFlow(grids, size.height / chunk.video.height, size, control)
    return Guide(steps.add(chunk.name("reference"), call), size, 0, strength)
