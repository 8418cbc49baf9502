"""Warn if a request's draft (the video of stage 1) is too small or too large for the demo model, the miniature.

This module does not import torch.
"""

from collections.abc import Sequence

from aiprod_components.calls import Denoise
from aiprod_components.plan import Plan
from aiprod_components.values import VideoShape

MIN_SIDE = 48  # min side of a draft in pixels; at 32x32 most videos show only background, even with a first frame
# The (best, max) side of a draft in pixels, for a request with only a prompt. Stage 1 was trained mostly at 64 pixels,
# and seldom at 128.
SIDES_FROM_TEXT = (64, 96)
# The same for a request with an input image or video. That input keeps the object's shape stable, so drafts can be larger.
SIDES_FROM_MEDIA = (96, 128)


def warn_of_draft(plan: Plan, *, video: VideoShape, sides: Sequence[int], has_media: bool) -> str | None:
    """Return a warning if the draft's size spoils the video; otherwise None.

    `video` is the shape of the final video. `sides` are the heights and widths of final videos that the pipeline can
    make, in ascending order. `has_media` says that the request has an input image or video.
    """
    # The draft's shape is that of the first Denoise call that this model runs itself.
    draft = next((step.call.video for step in plan.steps if isinstance(step.call, Denoise) and step.other_family is None), None)
    if draft is None:
        return None

    def side_for(draft_side: int) -> int:
        """Return the smallest side of the final video for which the draft's side is at least `draft_side`."""
        # The draft's side is `side * draft.width / video.width`. The comparison is multiplied out, to stay in integers.
        return next(side for side in sides if side * draft.width >= draft_side * video.width)

    best, maximum = SIDES_FROM_MEDIA if has_media else SIDES_FROM_TEXT
    if max(draft.width, draft.height) > maximum:
        alternative = "" if has_media or draft.width != video.width else ", or for the pipeline ti2vid_two_stages at 128x128"
        return (
            f"This demo model often bends or repeats its shape in a video of {video.width}x{video.height}, since it draws at "
            f"{draft.width}x{draft.height}; ask for {side_for(best)}x{side_for(best)}{alternative}"
        )
    if min(draft.width, draft.height) < MIN_SIDE:
        return (
            f"This demo model often leaves a video of {video.width}x{video.height} empty, since it draws at {draft.width}x{draft.height}; "
            f"ask for a width and a height of {side_for(MIN_SIDE)} or more"
        )
    return None
