"""Define the largest and smallest videos that a model family accepts, and check requests against these limits."""

from dataclasses import dataclass

from aiprod_components.errors import InvalidRequestError
from aiprod_components.values import VideoShape


@dataclass(frozen=True)
class Limits:
    """The largest and smallest videos that a family accepts.

    Sides are in pixels, `max_pixels` is width times height of one frame, and steps are sampler steps.
    """

    max_frames: int
    min_side: int
    max_side: int
    max_pixels: int
    max_steps: int
    max_prompt_bytes: int
    max_seconds: float = 3600.0
    min_frames: int = 1
    min_steps: int = 1

    def check(self, video: VideoShape) -> None:
        """Raise InvalidRequestError, naming the field and the range, when a video exceeds the limits."""
        self.check_length(video)
        for name, side in (("height", video.height), ("width", video.width)):
            if not self.min_side <= side <= self.max_side:
                raise InvalidRequestError(f"{name} must be {self.min_side} to {self.max_side}, got {side}", field=name)
        if video.height * video.width > self.max_pixels:
            raise InvalidRequestError(
                f"width x height must be at most {self.max_pixels} pixels, got {video.width}x{video.height}", field="width"
            )

    def allows_size(self, video: VideoShape) -> bool:
        """Return whether height and width are within the limits."""
        sides = (video.height, video.width)
        return self.min_side <= min(sides) and max(sides) <= self.max_side and video.height * video.width <= self.max_pixels

    def check_length(self, video: VideoShape) -> None:
        """Raise InvalidRequestError when a video has too few or too many frames, or lasts too long."""
        if not self.min_frames <= video.num_frames <= self.max_frames:
            raise InvalidRequestError(
                f"num_frames must be {self.min_frames} to {self.max_frames}, got {video.num_frames}", field="num_frames"
            )
        if (seconds := video.num_frames / video.frame_rate) > self.max_seconds:
            raise InvalidRequestError(
                f"num_frames must be at most {self.max_seconds:g} seconds' worth, got {seconds:.1f} s at {video.frame_rate:g} frames per "
                "second; ask for fewer frames, or for more of them per second",
                field="num_frames",
            )
