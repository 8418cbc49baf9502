"""Define the settings of a video, and convert them into the body of an HTTP request.

The client imports no code of the server, so it has its own list of settings. A test checks that the server knows each one.
To send a field of the API that has no setting, put it into the dict `VideoSettings.more`.

Each setting is also a command-line option. The option's help text is the setting's line in the docstring of VideoSettings.
"""

import os
import re
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import KW_ONLY, dataclass, field, fields
from typing import Any

from aiprod_client.media import Media, MediaFile

Track = Sequence[tuple[int, float, float]]  # a path of motion, as points (frame, x, y)
VIDEO_ID = re.compile(r"video_[0-9a-f]{32}(/last_frame)?")  # names a video on the server, or its last frame

# For each setting that is a file: its field in the request body, and the key of its URL within that field.
# For example, `image` is sent as {"input_reference": {"image_url": URL}}.
FILES = {
    "image": ("input_reference", "image_url"),
    "last_frame": ("last_frame", "image_url"),
    "mask": ("mask", "image_url"),
    "reference_video": ("reference_video", "video_url"),
    "mask_video": ("mask_video", "video_url"),
    "sound": ("sound", "audio_url"),
}
# For each setting that is a list of files: the key of each file's URL.
FILE_LISTS = {"reference_images": "image_url", "reference_videos": "video_url", "reference_sounds": "audio_url"}


@dataclass(frozen=True)
class Keyframe:
    """An image that the video shows at a frame.

    Args:
      picture: A PNG, JPEG, HEIC, WebP, AVIF or GIF file: its bytes or its path.
      frame: The number of the frame, from 0.
      strength: How closely the frame follows the image: above 0, at most 1.
    """

    picture: Media
    frame: int
    strength: float | None = None


@dataclass(frozen=True, kw_only=True)
class VideoSettings:
    """The settings of a video. An omitted setting takes the model family's default.

    A file is given as its bytes or its path. A server also takes the id of one of your videos, or `ID/last_frame`.

    Args:
      model: A model family, or `FAMILY/PIPELINE`.
      pipeline: How the video is made. By default the settings decide.
      size: `WIDTHxHEIGHT` in pixels, such as `128x128`. By default, or with `auto`, a given image or video keeps its shape.
      num_frames: Length in frames; 1 makes an image.
      seconds: Length in seconds, instead of `num_frames`.
      fps: Frames per second.
      num_inference_steps: Denoising steps of the first stage.
      guidance_scale: How closely the video follows the prompt; 1 turns guidance off.
      guidance_scale_2: The same for the second transformer of Wan 2.2.
      boundary_ratio: The noise level below which that transformer denoises.
      guidance_interval: The lowest and the highest noise level, from 0 to 1, at which guidance applies.
      guidance_reuse_after: The fraction of the steps after which Wan reuses its last guidance, and saves a pass in each step.
      flow_shift: How far the steps crowd towards high noise.
      negative_prompt: What the video should not show. `""` turns the model's own off.
      seed: The same seed and settings give the same frames, but for rounding.
      acceleration: `none` computes exactly; `regular` is faster and cheaper, and details differ.
      draft: Stop early with a rough video, at about a third of the cost. A server can finish it later.
      best_of: How many candidates to make; the best is finished.
      quality_threshold: Make one more candidate if none has this score, from 0 to 1.
      image: An image that the video begins with: a PNG, JPEG, HEIC, WebP, AVIF or GIF file.
      image_strength: How closely the first frame follows `image`: above 0, at most 1.
      first_frame_model: Another model, which makes the first frame instead of a given `image`.
      last_frame: An image that the video ends with.
      reference_images: Images of people or things that the video shows.
      reference_videos: Videos whose subjects, motion or audio the video takes up, for a model that takes several.
      reference_sounds: Voices or music that the video's audio takes up.
      mask: An image that selects where `reference_video` is made anew: white on black, strokes, or a transparent hole.
      mask_video: The same for each frame, as a video.
      keyframes: Images for other frames.
      reference_video: A video that the new one follows: an mp4, mov or webm file.
      reference_strength: How closely it follows it: above 0, at most 1.
      control: What it follows of that video, such as `flow`; `canny`, the edges, unless named.
      tracks: Paths that things follow, instead of `reference_video`: for each the points (frame, x, y), in pixels of the video.
      control_strength: How closely it follows the control, from 0 to 1.
      sound: Audio that the video goes with: a wav, mp3, aac, flac, ogg, aiff, caf, mp4 or webm file.
      camera: A move of the camera, such as `dolly_in` or `jib_up`. By default the prompt decides.
      loras: The scale of each LoRA, by its name.
      output_format: `mp4`; `png`, `webp` or `jpeg` for a single frame; `m4a` or `wav` for audio alone; `npy` for the exact frames.
      stream: Let a long video be played while it is made.
      shots: The shots of a film. The prompt and the other settings are then their defaults, and `sound` is the music.
      more: Any other field of the API, by its name, such as `{"sampler": "heun"}`.
    """

    model: str | None = None
    pipeline: str | None = None
    size: str | None = None
    num_frames: int | None = None
    seconds: float | None = None
    fps: float | None = None
    num_inference_steps: int | None = None
    guidance_scale: float | None = None
    guidance_scale_2: float | None = None
    boundary_ratio: float | None = None
    guidance_interval: tuple[float, float] | None = None
    guidance_reuse_after: float | None = None
    flow_shift: float | None = None
    negative_prompt: str | None = None
    seed: int | None = None
    acceleration: str | None = None
    draft: bool | None = None
    best_of: int | None = None
    quality_threshold: float | None = None
    image: Media | None = None
    image_strength: float | None = None
    first_frame_model: str | None = None
    last_frame: Media | None = None
    reference_images: Sequence[Media] = ()
    reference_videos: Sequence[Media] = ()
    reference_sounds: Sequence[Media] = ()
    mask: Media | None = None
    mask_video: Media | None = None
    keyframes: tuple[Keyframe, ...] = ()
    reference_video: Media | None = None
    reference_strength: float | None = None
    control: str | None = None
    tracks: Sequence[Track] = ()
    control_strength: float | None = None
    sound: Media | None = None
    camera: str | None = None
    loras: Mapping[str, float] = field(default_factory=dict[str, float])
    output_format: str | None = None
    stream: bool | None = None
    shots: "Sequence[Shot]" = ()
    more: Mapping[str, Any] = field(default_factory=dict[str, Any])

    def body(self, prompt: str) -> dict[str, Any]:
        """Return the JSON body of a request for this video.

        Raises ValueError if `more` repeats a setting, and AiprodClientError for a file that is too large.
        """
        return with_data_urls(self.unread_body(prompt))

    def unread_body(self, prompt: str, *, at: str = "") -> dict[str, Any]:
        """Return `body` with a MediaFile in place of each data URL. In errors, `at` precedes the names of fields."""
        plain = [setting.name for setting in fields(self) if setting.name not in _CONVERTED]
        values = {name: getattr(self, name) for name in plain}
        body: dict[str, Any] = {"prompt": prompt, **{name: value for name, value in values.items() if value is not None}}
        for setting, (name, key) in FILES.items():
            if (media := getattr(self, setting)) is not None:
                body[name] = as_medium(media, key, name=at + name)
        for name, key in FILE_LISTS.items():
            if listed := getattr(self, name):
                body[name] = [as_medium(media, key, name=f"{at}{name}.{index}") for index, media in enumerate(as_list(listed))]
        if self.keyframes:
            body["keyframes"] = [_keyframe(each, name=f"{at}keyframes.{index}") for index, each in enumerate(self.keyframes)]
        if tracks := _without_arrays(self.tracks):
            body["tracks"] = [[list(point) for point in track] for track in tracks]
        if self.loras:
            body["loras"] = [{"name": name, "scale": scale} for name, scale in self.loras.items()]
        if self.shots:
            body["shots"] = [shot.unread_body(at=f"shots.{index}.") for index, shot in enumerate(self.shots)]
        if twice := sorted(body.keys() & self.more.keys()):
            raise ValueError(f"more gives {twice[0]}, which is given already; leave one out")
        return _without_arrays(body | dict(self.more))


@dataclass(frozen=True)
class Shot:
    """One shot of a film: a video that a model makes, or a given one.

    Args:
      prompt: What the shot shows.
      settings: Its model, length, inputs and so on, where they differ from the film's.
      video: Instead of a prompt: a video's bytes or path, or the id of one of your videos.
      continues: Begin with the last frame of the shot before.
      fade_seconds: Cross-fade from the shot before for so long. By default there is a cut.
      mute: Leave out the shot's own audio.
    """

    prompt: str = ""
    settings: VideoSettings = VideoSettings()
    _: KW_ONLY
    video: Media | None = None
    continues: bool | None = None
    fade_seconds: float | None = None
    mute: bool | None = None

    def unread_body(self, *, at: str) -> dict[str, Any]:
        """Return the shot as the `unread_body` of its film has it."""
        video = None if self.video is None else as_medium(self.video, "video_url", name=f"{at}video")
        own = {"video": video, "continues": self.continues, "fade_seconds": self.fade_seconds, "mute": self.mute}
        return self.settings.unread_body(self.prompt, at=at) | {name: value for name, value in own.items() if value is not None}


_CONVERTED = (*FILES, *FILE_LISTS, "keyframes", "tracks", "loras", "shots", "more")  # settings that a body has in another form


def _without_arrays(value: Any) -> Any:
    """Replace the numbers and arrays of NumPy or torch, which JSON cannot hold, by Python's own."""
    if hasattr(value, "tolist"):
        return value.tolist()
    if isinstance(value, dict):
        return {name: _without_arrays(inner) for name, inner in value.items()}
    if isinstance(value, list):
        return [_without_arrays(inner) for inner in value]
    if isinstance(value, tuple):
        return tuple(_without_arrays(inner) for inner in value)
    return value


def files_in(value: Any) -> Iterator[MediaFile]:
    """Yield the files of an `unread_body`."""
    if isinstance(value, MediaFile):
        yield value
    elif isinstance(value, dict | list):
        for inner in value.values() if isinstance(value, dict) else value:
            yield from files_in(inner)


def with_data_urls(value: Any) -> Any:
    """Read the files of an `unread_body`, and return it with their data URLs."""
    if isinstance(value, dict):
        return {name: with_data_urls(inner) for name, inner in value.items()}
    if isinstance(value, list):
        return [with_data_urls(inner) for inner in value]
    return value.data_url() if isinstance(value, MediaFile) else value


def _keyframe(keyframe: Keyframe, *, name: str) -> dict[str, Any]:
    strength = {} if keyframe.strength is None else {"strength": keyframe.strength}
    return {"frame": keyframe.frame, **as_medium(keyframe.picture, "image_url", name=name), **strength}


def as_list(media: Media | Sequence[Media]) -> Sequence[Media]:
    """Return one file as a list of one: a path is no list of its characters."""
    return [media] if isinstance(media, bytes | str | os.PathLike) else media


def is_video_id(media: object) -> bool:
    return isinstance(media, str) and VIDEO_ID.fullmatch(media) is not None


def as_medium(media: Media, key: str, *, name: str) -> dict[str, Any]:
    """Return the field `name` of an `unread_body`: a video's id, or the file under `key`."""
    return {"file_id": media} if is_video_id(media) else {key: MediaFile.checked(media, name=name, key=key)}
