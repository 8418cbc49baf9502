"""Suggest how long a client should wait before it polls a video again. A few polls cost the server as much as a short job."""

from deployments.service.documents.videos import Video

SHORTEST, LONGEST = 0.5, 30.0  # bounds of the suggestion, in seconds
FRACTION = 0.1  # the suggestion is this fraction of the expected wait; a client may learn of the end that much too late
POSITION_SECONDS = 0.1  # assumed wait per position in the queue, until the video's age suggests more


def poll_after(video: Video, *, now: float) -> float:
    """Return the seconds to wait. A video is expected to need as long again as it has taken so far, and less once half done."""
    age, percent = now - video["created_at"], max(video["progress"], 50)
    expected = max(age * (100 - percent) / percent, (video["queue_position"] or 0) * POSITION_SECONDS)
    return min(max(FRACTION * expected, SHORTEST), LONGEST)
