"""Work out at which size a model reads a request's reference media, count their tokens, and check the model's limits.

References are images, videos and audio that a request sends for the model to draw on. This module does not import torch,
because the API's process uses it to validate and price requests.
"""

import math
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, replace

from aiprod_components.calls.images import Images
from aiprod_components.errors import InvalidRequestError
from aiprod_components.media.audio import probe_audio
from aiprod_components.media.footage import probe_footage
from aiprod_components.values import Footage, InputAudio, LatentGrid, VideoShape

# The names of the request's fields that carry references.
IMAGES_FIELD = "reference_images"
VIDEOS_FIELD = "reference_videos"
AUDIOS_FIELD = "reference_sounds"
USUAL_ASPECT = 114 / 64  # the aspect ratio of a 16:9 image, after its sides are rounded to whole tokens
MERGED_FRAMES = 2  # consecutive frames that the text encoder merges into one set of tokens


@dataclass(frozen=True, kw_only=True)
class ReferenceRules:
    """A model's rules for references.

    - `max_by_field`, `max_total`: how many references a request may have, in each field and in total.
    - `max_aspect_ratio`: the max ratio between the sides of an image or a video.
    - `image_tokens`: the number of tokens that the text encoder makes of a 16:9 image. The VAE makes as many again.
      A squarer image counts the same, and a more elongated image counts more.
    - `canvas_short_edge`, `canvas_max_pixels`: a reference video is scaled until its short side is `canvas_short_edge`
      pixels long. If a frame then has more than `canvas_max_pixels` pixels, the video is scaled down to that limit.
    - `encoder_frame_stride`: the text encoder sees one in this many frames of a video.
    - `sample_rate`: the rate at which audio is read, in Hz.
    - `trained_seconds`: the (min, max) lengths that the model's makers support. The min applies to each video or audio
      clip. The max applies to all videos together, and separately to all audio clips together.
    """

    max_by_field: Mapping[str, int]
    max_total: int
    max_aspect_ratio: int
    image_tokens: int
    canvas_short_edge: int
    canvas_max_pixels: int
    encoder_frame_stride: int
    sample_rate: int
    trained_seconds: tuple[float, float]

    def with_settings(self, settings: Mapping[str, float]) -> "ReferenceRules":
        """Return these rules with the `canvas_*` values from `settings`, which come from the model folder's index file."""
        return replace(self, **{name: int(settings[name]) for name in ("canvas_short_edge", "canvas_max_pixels") if name in settings})


@dataclass(frozen=True)
class References:
    """The references of one request. Reference videos and audio are cut to the length of the output video."""

    media: Images  # all of the request's media, including videos and audio
    rules: ReferenceRules
    grid: LatentGrid

    @property
    def videos(self) -> tuple[Footage, ...]:
        return self.media.videos or ()

    @property
    def audios(self) -> tuple[InputAudio, ...]:
        return self.media.sounds or ()

    def shape_of(self, footage: Footage) -> VideoShape:
        """Return the shape at which a video is read."""
        own = probe_footage(footage)
        video = self.media.video
        frames = min(math.floor(own.seconds * video.frame_rate + 0.5), video.num_frames)
        return VideoShape(frames, *self._canvas(own.height, own.width), video.frame_rate)

    def _canvas(self, height: int, width: int) -> tuple[int, int]:
        by_side = self.rules.canvas_short_edge / min(height, width)
        scale = min(by_side, math.sqrt(self.rules.canvas_max_pixels / (height * width)))
        unit = self.grid.space
        return max(round(height * scale / unit), 1) * unit, max(round(width * scale / unit), 1) * unit

    def seen_shape_of(self, footage: Footage) -> VideoShape:
        """Return the shape of the frames that the text encoder sees of a video."""
        shape = self.shape_of(footage)
        every = self.rules.encoder_frame_stride
        return replace(shape, num_frames=math.ceil(shape.num_frames / every), frame_rate=shape.frame_rate / every)

    def seconds_of(self, medium: Footage | InputAudio) -> float:
        """Return the seconds of audio that are read; 0 for a silent video."""
        return min(probe_audio(medium), self.media.video.seconds)

    @property
    def audio_seconds(self) -> float:
        return sum(map(self.seconds_of, (*self.videos, *self.audios)))

    @property
    def latent_tokens(self) -> int:
        """Estimate the tokens that the VAEs make."""
        of_videos = sum(self.grid.tokens_of(self._whole_clips(self.shape_of(each))) for each in self.videos)
        return self.image_tokens + of_videos + math.ceil(self.audio_seconds * self.grid.audio_rate)

    def _whole_clips(self, shape: VideoShape) -> VideoShape:
        """Pad a video to the next length of the grid, and to at least one clip, as the VAE encoder does."""
        rest = self.grid.frames_in(1)
        clips = max(math.ceil((shape.num_frames - rest) / self.grid.time), 1)
        return replace(shape, num_frames=clips * self.grid.time + rest)

    @property
    def seen_tokens(self) -> int:
        """Estimate the tokens that the text encoder makes. It gets no audio."""
        shapes = map(self.seen_shape_of, self.videos)
        pixels = sum(math.ceil(each.num_frames / MERGED_FRAMES) * each.height * each.width for each in shapes)
        return self.image_tokens + pixels // self.grid.space**2

    @property
    def image_tokens(self) -> int:
        """Estimate the tokens that each encoder makes of the images. All get the same short side."""
        aspects = (each.aspect or 1.0 for each in self.media.references)
        widths = (max(aspect, 1 / aspect, USUAL_ASPECT) / USUAL_ASPECT for aspect in aspects)
        return sum(round(width * self.rules.image_tokens) for width in widths)

    def check(self, *, max_tokens: int) -> None:
        """Raise InvalidRequestError for references that the model cannot read, or that are too many."""
        counts = {IMAGES_FIELD: len(self.media.references), VIDEOS_FIELD: len(self.videos), AUDIOS_FIELD: len(self.audios)}
        if (count := sum(counts.values())) > self.rules.max_total:
            fields = f"{IMAGES_FIELD}, {VIDEOS_FIELD} and {AUDIOS_FIELD}"
            message = f"{fields} must be at most {self.rules.max_total} together, got {count}; leave some out"
            raise InvalidRequestError(message, field=IMAGES_FIELD)
        for index, image in enumerate(self.media.references):
            self._check_aspect(image.aspect, field=IMAGES_FIELD, index=index)
        for index, footage in enumerate(self.videos):
            own = probe_footage(footage)
            self._check_aspect(own.width / own.height, field=VIDEOS_FIELD, index=index)
            if self.seen_shape_of(footage).num_frames < MERGED_FRAMES:
                minimum = (self.rules.encoder_frame_stride + 1) / self.media.video.frame_rate
                way_out = f"send a longer video, or one of its frames in {IMAGES_FIELD}"
                raise InvalidRequestError(
                    f"{VIDEOS_FIELD}.{index} must last {minimum:.2f} s, got {own.seconds:.2f} s; {way_out}", field=VIDEOS_FIELD
                )
        if (tokens := self.latent_tokens + self.seen_tokens) > max_tokens:
            field = VIDEOS_FIELD if self.videos else IMAGES_FIELD
            way_out = "leave some out, shorten the videos, or ask for fewer seconds" if self.videos else "leave some out"
            message = f"{field}: the references have {tokens} tokens, and this model's max_reference_tokens is {max_tokens}; {way_out}"
            raise InvalidRequestError(message, field=field)

    def warnings(self) -> Iterator[str]:
        """Say which videos and audio clips are shorter, or together longer, than the model's makers support."""
        shortest, maximum = self.rules.trained_seconds
        lengths = {VIDEOS_FIELD: [probe_footage(each).seconds for each in self.videos], AUDIOS_FIELD: [*map(probe_audio, self.audios)]}
        for field, seconds in lengths.items():
            for index, own in enumerate(seconds):
                if round(own, 1) < shortest:
                    yield f"{field}.{index} lasts {own:.2f} s, and the model is made for {shortest:g} s or more; send a longer one"
            if (total := sum(min(own, self.media.video.seconds) for own in seconds)) > maximum:
                yield f"{field}: {total:.1f} s are used in all, and the model is made for {maximum:g} s at most; shorten them"

    def _check_aspect(self, aspect: float | None, *, field: str, index: int) -> None:
        widest = self.rules.max_aspect_ratio
        if aspect is not None and not 1 / widest <= aspect <= widest:
            message = f"{field}.{index} must be within 1:{widest} and {widest}:1, got {aspect:.3g}:1; crop it"
            raise InvalidRequestError(message, field=field)
