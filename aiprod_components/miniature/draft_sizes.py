"""Tell whether a plan's draft is too small or too large for the miniature to draw in. Needs no torch."""

from collections.abc import Sequence

from aiprod_components.calls import Denoise
from aiprod_components.plan import Plan
from aiprod_components.values import VideoShape

LEAST_SIDE = 48  # pixels of a draft; at 32x32 most videos show the ground alone, also after a given first frame
MOST_SIDE = 128  # the largest that stage 1 was trained at


def warn_of_draft(plan: Plan, *, video: VideoShape, sides: Sequence[int]) -> str | None:
    """Return a sentence if the draft's size spoils the video, else None. `sides` are the heights and widths that the pipeline can make."""
    draft = next((step.call.video for step in plan.steps if isinstance(step.call, Denoise) and step.other is None), None)
    if draft is None:
        return None
    good = [side for side in sides if LEAST_SIDE * video.width <= side * draft.width <= MOST_SIDE * video.width]
    if max(draft.width, draft.height) > MOST_SIDE:
        return (
            f"This demo model often bends or repeats its shape when it draws {draft.width}x{draft.height} in one stage; "
            f"ask for a width and a height from {good[0]} to {good[-1]}"
        )
    if min(draft.width, draft.height) < LEAST_SIDE:
        return (
            f"This demo model often leaves a video of {video.width}x{video.height} empty, since it draws at {draft.width}x{draft.height}; "
            f"ask for a width and a height of {good[0]} or more"
        )
    return None
