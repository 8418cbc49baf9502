"""Suggest how long a client should wait before it polls a video again.

Needless polls are worth avoiding: answering a few of them costs the server as much as handling a short job.
"""

from deployments.service.documents.videos import Video

MIN_SECONDS, MAX_SECONDS = 0.5, 30.0  # bounds of the suggestion, in seconds
# A client should poll after this fraction of the expected remaining time. A smaller value lets it see the end sooner.
REMAINING_TIME_FRACTION = 0.1
SECONDS_PER_QUEUE_POSITION = 0.1  # assumed wait for each position in the queue


def poll_after(video: Video, *, now: float) -> float:
    """Return the seconds that a client should wait before its next poll."""
    # Extrapolate the remaining time from the video's age and its progress in percent.
    # Progress below 50 counts as 50, so that the extrapolated time is never longer than the age.
    age = now - video["created_at"]
    percent = max(video["progress"], 50)
    extrapolated = age * (100 - percent) / percent
    queue_wait = (video["queue_position"] or 0) * SECONDS_PER_QUEUE_POSITION
    expected = max(extrapolated, queue_wait)
    return min(max(REMAINING_TIME_FRACTION * expected, MIN_SECONDS), MAX_SECONDS)
