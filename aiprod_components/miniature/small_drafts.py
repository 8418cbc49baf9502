"""Tell whether a plan's draft is too small for the miniature to draw in. Needs no torch."""

from collections.abc import Sequence

from aiprod_components.calls import Denoise
from aiprod_components.plan import Plan
from aiprod_components.values import VideoShape

LEAST_SIDE = 48  # pixels of a draft; at 32x32 most videos show the ground alone, also after a given first frame


def warn_of_draft(plan: Plan, *, video: VideoShape, sides: Sequence[int]) -> str | None:
    """Return a sentence if the video's draft is too small, else None. `sides` are the heights and widths that the pipeline can make."""
    draft = next((step.call.video for step in plan.steps if isinstance(step.call, Denoise) and step.other is None), None)
    if draft is None or min(draft.width, draft.height) >= LEAST_SIDE:
        return None
    enough = next(side for side in sides if side * draft.width >= LEAST_SIDE * video.width)
    return (
        f"This demo model often leaves a video of {video.width}x{video.height} empty, since it draws at {draft.width}x{draft.height}; "
        f"ask for a width and a height of {enough} or more"
    )
