"""Validate the request field `flow`, and add it to a plan as a guide: extra latents that condition the denoiser.

The field is an optical flow: for each frame, a grid of how far the pixels move until the next frame.
"""

from typing import Annotated

from pydantic import AfterValidator, Field

from aiprod_components.calls import EncodeFlow, Guide
from aiprod_components.errors import InvalidRequestError
from aiprod_components.media.flow_files import MAX_FLOW_CHARACTERS, read_flow
from aiprod_components.pipelines.features.chunks import Chunk
from aiprod_components.plan import PlanBuilder
from aiprod_components.values import VideoShape


def _check_file(text: str) -> str:
    """Return the text if it is an optical flow as a base64-encoded NumPy file. Otherwise raise ValueError."""
    read_flow(text)
    return text


FlowField = Annotated[str, Field(max_length=MAX_FLOW_CHARACTERS), AfterValidator(_check_file)]


def check_flow(flow: str, video: VideoShape) -> None:
    """Raise InvalidRequestError if the flow is for a video of another length."""
    if (frames := len(read_flow(flow))) != video.num_frames - 1:
        message = f"flow must have a grid for each frame but the last: {video.num_frames - 1} for this video, got {frames}"
        message += "; send a new request with a flow of that length"
        raise InvalidRequestError(message, field="flow")


def guide_by_flow(steps: PlanBuilder, flow: str, chunk: Chunk, size: VideoShape, *, control: str, strength: float) -> Guide:
    """Add the step that draws the flow as a colour video and encodes it. Return the resulting latents as a guide.

    A long video is generated in chunks, and the step draws only the frames of `chunk`. `size` is the size of the drawing.
    The denoiser follows the guide with the help of a LoRA. `control` names the kind of control image that this LoRA expects.
    At `strength` 1, the guide has no noise.
    """
    scale = size.height / chunk.video.height  # converts the flow's vectors from the video's pixels to the drawing's
    call = EncodeFlow(flow, chunk.start, scale, size, control)
    return Guide(steps.add(chunk.name("reference"), call), size, 0, strength)  # 0: the guide begins at the chunk's first frame
