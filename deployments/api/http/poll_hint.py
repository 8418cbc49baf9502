"""a video -> how long its client should wait before it asks again: a few polls cost as much as a short job"""

from deployments.service.documents.videos import Video

SHORTEST, LONGEST = 0.5, 30.0  # seconds
SHARE = 0.1  # of the expected wait, by which a client may learn of the end late
POSITION_SECONDS = 0.1  # that a position in the queue counts, until the video's age says more


def poll_after(video: Video, *, now: float) -> float:
    """Return the seconds. A video is expected to take as long again as it has waited, and less once it is half done."""
    age, percent = now - video["created_at"], max(video["progress"], 50)
    expected = max(age * (100 - percent) / percent, (video["queue_position"] or 0) * POSITION_SECONDS)
    return min(max(SHARE * expected, SHORTEST), LONGEST)
