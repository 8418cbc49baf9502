"""Every call that a pipeline can make.

prompt --EncodePrompt--> prompt embeds --Denoise--> latents --Upsample--> latents --Refine--> latents --DecodeVideo--> video
latents --DecodeTiny--> a video with less detail, in a fraction of DecodeVideo's time
latents --DecodeAudio--> waveform, for DecodeVideo
latents of drafts --ChooseByReward--> latents of the best; --ChooseDraft--> the same, in families without a reward model
prompt, earlier prompts --EnhancePrompt--> prompt
picture --EncodePicture--> latents of one frame: pinned in Denoise and Refine, or a guide for them
footage --EncodeFootage--> latents of a reference video: a guide; tracks --EncodeTracks--> the same, of drawn motion
picture, tracks --EncodeMoved--> latents of one frame, in which things have moved: a guide
frames --EncodeFrames--> latents to train on
latents --EncodeTail--> latents of a clip's last frames, pinned at the start of the next clip
latents --DecodeClip--> a decoded clip, for DecodeVideo; --EncodeDecodedTail--> the same as EncodeTail, without decoding it again
sound, footage --EncodeSound--> audio latents, pinned in Denoise and Refine; --ReadSound--> waveform, for DecodeVideo
prompt embeds --DenoiseSound--> audio latents --DecodeSound--> a sound alone
prompt embeds, picture --EncodeFirstFrame--> latents, for Sample: prompt embeds --Sample--> latents, where a model has its own schedule
Denoise, Sample --Pause--> the latents that their first steps head for, for the DecodeVideo of a draft
footage --EstimateFlow--> optical flow --DrawFlow--> a video of the motion, to be shown or for EncodeFootage
prompt, picture --RequestVideo--> a video from another server
"""

from dataclasses import dataclass, field, replace
from typing import TYPE_CHECKING, ClassVar, cast

from aiprod_components.calls.sampling import EVALUATIONS as EVALUATIONS
from aiprod_components.calls.sampling import Guidance, Guide, LoraUse, Pin, Sampling, Schedule, SoundPin
from aiprod_components.calls.sampling import Pass as Pass
from aiprod_components.calls.sampling import Projection as Projection
from aiprod_components.calls.skips import word_skipped
from aiprod_components.plan import Call, Input, Ref, Work
from aiprod_components.values import Footage, LatentGrid, Picture, Sound, Track, Video, VideoShape

if TYPE_CHECKING:  # so that planning does not load torch
    from aiprod_components.tensors import AudioLatents, DecodedClip, Frames, Latents, OpticalFlow, PromptEmbeds, Waveform

FLOAT = 4  # bytes of a number in the latents that travel
EMBED_BYTES = 256 * FLOAT  # of one token of a prompt
PIXELS_PER_BYTE = 50  # in an mp4, roughly
# Measured with the miniature on a CPU core: a token takes 0.17 ms through the denoiser, 0.7 through the VAE, 0.03 through the upsampler.
VAE_WEIGHT, UPSAMPLER_WEIGHT = 4.0, 0.2
TINY_DECODER_WEIGHT = 0.1  # computed for an H100 and Wan 2.2 5B
AUDIO_WEIGHT = 4.0
FLOW_WEIGHT = 6.0
FLOW_BYTES = 2  # of a number in the optical flow that travels
# Of models on other servers, which do not say what a video costs: as those that are served here mostly have it.
USUAL_STEPS, USUAL_TOKEN_PIXELS = 40, 4 * 16 * 16
AUDIO_LATENT_BYTES = 128 * FLOAT
SOUND_BYTES = 2 * 48_000 * FLOAT  # per second, at most
JUDGING_LEVELS = (0.7, 0.8)  # of the noise on a draft that is judged, each of which takes a pass
SOUND_FILE_BYTES = {"m4a": 24_000, "wav": 2 * 48_000 * 2}  # per second of an encoded file
# Upper limits for an enhanced prompt, whose length is not known when it is planned, and for the instruction before it.
ENHANCED_BYTES, ENHANCED_TOKENS, INSTRUCTION_BYTES = 4000, 512, 2500


class _Encoding(Call["Latents"]):
    """A call to the VAE encoder that passes `video` through it once."""

    stage: ClassVar[str] = "vae_encoder"
    weight: ClassVar[float] = VAE_WEIGHT
    video: VideoShape

    def work(self, grid: LatentGrid) -> Work:
        return _latent_work(grid, self.video)


@dataclass(frozen=True)
class EnhancePrompt(Call[str]):
    """Let a language model rewrite a prompt by the style guide. `before` are the prompts of earlier chunks, which it continues."""

    stage: ClassVar[str] = "prompt_enhancer"
    prompt: Input[str]
    before: tuple[Input[str], ...] = ()

    def work(self, grid: LatentGrid) -> Work:
        read = INSTRUCTION_BYTES + sum(_bytes_of(text) for text in (self.prompt, *self.before))
        return Work(1, read + ENHANCED_TOKENS, ENHANCED_BYTES)  # the model caches keys and values, so each token passes once


@dataclass(frozen=True)
class EncodePrompt(Call["PromptEmbeds"]):
    """Encode a prompt and, for guidance, a negative prompt, in one call because LTX-2's connectors need both together."""

    stage: ClassVar[str] = "text_encoder"
    prompt: Input[str]
    negative_prompt: str | None

    def work(self, grid: LatentGrid) -> Work:
        texts = [self.prompt] if self.negative_prompt is None else [self.prompt, self.negative_prompt]
        tokens = sum(_bytes_of(text) + 1 for text in texts)  # at most one per byte, and one for the end
        return Work(len(texts), tokens, tokens * EMBED_BYTES)


@dataclass(frozen=True)
class EncodePicture(_Encoding):
    """Crop and resize an image and encode it as latents of one frame."""

    picture: Picture | Input[Video]
    height: int
    width: int
    antialias: bool = True

    def work(self, grid: LatentGrid) -> Work:
        return _latent_work(grid, VideoShape(1, self.height, self.width, 1.0))


@dataclass(frozen=True)
class EncodeFootage(_Encoding):
    """Encode `video.num_frames` frames of an uploaded or a finished video from frame `start` on, at the size and frame rate of `video`.

    With a `control`, such as "canny", its view of the frames is encoded instead; with several, such as "depth+canny", one after the other.
    """

    footage: Footage | Input[Video]
    start: int
    video: VideoShape
    control: str | None


@dataclass(frozen=True)
class EncodeTracks(_Encoding):
    """Draw where things are in every frame of `video`, and encode that. Tracks are in its pixels, and may have begun before it."""

    tracks: tuple[Track, ...]
    video: VideoShape


@dataclass(frozen=True)
class EncodeFlow(_Encoding):
    """Draw a flow from frame `start` on, and encode what `control` sees of that. `scale` leads to the pixels of `video`."""

    flow: str  # for `read_flow`
    start: int
    scale: float
    video: VideoShape
    control: str


@dataclass(frozen=True)
class EncodeMoved(_Encoding):
    """Encode a picture in which things have moved along their tracks, from the first point to where they are at `frame`."""

    picture: Picture | Input[Video]
    tracks: tuple[Track, ...]
    frame: int
    height: int
    width: int

    def work(self, grid: LatentGrid) -> Work:
        return _latent_work(grid, VideoShape(1, self.height, self.width, 1.0))


@dataclass(frozen=True)
class EncodeFrames(_Encoding):
    """Encode frames that were read already, as training does with its clips. `video` is their size."""

    frames: Input["Frames"]
    video: VideoShape


@dataclass(frozen=True)
class EncodeTail(_Encoding):
    """Decode the last `latent_frames` of a clip and encode them again as the start of the next clip.

    They cannot be reused as they are: a clip's first latent frame holds one video frame, all others hold several.
    """

    latents: Input["Latents"]
    video: VideoShape
    latent_frames: int

    def work(self, grid: LatentGrid) -> Work:
        kept = grid.tokens_of(replace(self.video, num_frames=grid.frames_in(self.latent_frames)))
        # The decoder is causal, so the whole clip is decoded for its last frames.
        return Work(2, grid.tokens_of(self.video), kept * grid.channels * FLOAT)


@dataclass(frozen=True)
class EncodeDecodedTail(_Encoding):
    """Encode the tail of a decoded clip as the start of the next clip. `video` is the tail's size."""

    clip: Input["DecodedClip"]
    video: VideoShape


@dataclass(frozen=True)
class EncodeFirstFrame(_Encoding):
    """Encode a picture as the beginning of `video`, by the model's own pipeline: some models encode the frames after it as well.

    The prompt embeds are an input because these pipelines need them to get as far as the picture. Some models take the `last` frame
    too, and VACE `footage` to follow, a `mask` for it and pictures of things to show. What the mask selects is grey, unless `shows_masked`.
    """

    prompt_embeds: Input["PromptEmbeds"]
    picture: Picture | Input[Video] | None
    video: VideoShape
    last: Picture | None = None
    footage: Footage | None = None
    mask: Picture | Footage | None = None
    references: tuple[Picture, ...] = ()
    shows_masked: bool = False


@dataclass(frozen=True)
class EncodeSound(Call["AudioLatents"]):
    """Encode uploaded sound, or that of footage, from second `start` on, for as long as `video` lasts."""

    stage: ClassVar[str] = "audio_encoder"
    weight: ClassVar[float] = AUDIO_WEIGHT
    sound: Sound | Footage
    start: float
    video: VideoShape

    def work(self, grid: LatentGrid) -> Work:
        tokens = grid.audio_tokens_of(self.video)
        return Work(1, tokens, tokens * AUDIO_LATENT_BYTES)


@dataclass(frozen=True)
class ReadSound(Call["Waveform"]):
    """Decode uploaded sound, or that of footage, for as long as `video` lasts, to be put into the finished video unchanged."""

    stage: ClassVar[str] = "audio_encoder"
    sound: Sound | Footage
    video: VideoShape

    def work(self, grid: LatentGrid) -> Work:
        return Work(1, grid.audio_tokens_of(self.video), int(self.video.seconds * SOUND_BYTES))


@dataclass(frozen=True)
class Denoise(Call["Latents"]):
    """Stage 1: turn noise into latents."""

    stage: ClassVar[str] = "denoiser"
    prompt_embeds: Input["PromptEmbeds"]
    video: VideoShape
    sampling: Sampling
    pins: tuple[Pin, ...] = ()
    guides: tuple[Guide, ...] = ()
    loras: tuple[LoraUse, ...] = ()
    sound_pins: tuple[SoundPin, ...] = ()

    @property
    def steps(self) -> int:
        return self.sampling.num_inference_steps

    @property
    def left_out(self) -> str | None:
        return word_skipped(self.skipped_in(self.steps), computed=self.sampling.network_calls)

    def skipped_in(self, steps: int) -> int:
        return self.sampling.skipped_in(steps)

    def passes_in(self, steps: int) -> int:
        """Estimate the passes through the network in the call's first `steps`."""
        exact = replace(self.sampling, skips=None).network_calls
        return round(exact * steps / self.steps) - self.skipped_in(steps)

    def work(self, grid: LatentGrid) -> Work:
        return _sampling_work(grid, self.video, sampling=self.sampling, guides=self.guides)


@dataclass(frozen=True)
class Sample(Call["Latents"]):
    """Turn noise into latents with the model's own pipeline, which has its own schedule and sampler.

    A guided step takes `passes` through the network. `first_frame` is the result of `EncodeFirstFrame`; each of its `references`
    takes a latent frame more. With `high_steps` the call ends where the second transformer begins, and returns its state for
    `SampleRest`. That number only prices the calls: the scheduler decides.
    """

    stage: ClassVar[str] = "denoiser"
    prompt_embeds: Input["PromptEmbeds"]
    video: VideoShape
    num_inference_steps: int
    guidance_scale: float
    passes: int
    seed: int
    first_frame: Input["Latents"] | None = None
    loras: tuple[LoraUse, ...] = ()
    schedule: Schedule = field(default_factory=Schedule)
    has_last_frame: bool = False
    references: int = 0
    control_strength: float = 1.0
    high_steps: int | None = None

    @property
    def steps(self) -> int:
        return self.num_inference_steps if self.high_steps is None else self.high_steps

    @property
    def scales(self) -> tuple[float, float]:
        """The scales of guidance of the first and the second transformer."""
        return self.guidance_scale, self.schedule.guidance_scale_2 or self.guidance_scale

    @property
    def first_step(self) -> int:
        return 0

    def passes_in(self, steps: int) -> int:
        """Estimate the passes through the network in the call's first `steps`."""
        if (partial := self.schedule.partial_guidance) is None:
            return steps * self.passes - self.skipped_in(steps)
        return sum(partial.passes[self.first_step :][:steps]) - self.skipped_in(steps)

    def skipped_in(self, steps: int) -> int:
        """Count the passes that the call's first `steps` skip."""
        skips = self.schedule.skips
        return 0 if skips is None else skips.count(range(self.first_step, self.first_step + steps))

    @property
    def left_out(self) -> str | None:
        return word_skipped(self.skipped_in(self.steps), computed=self.passes_in(self.steps))

    def work(self, grid: LatentGrid) -> Work:
        video = replace(self.video, num_frames=self.video.num_frames + self.references * grid.time)
        return _latent_work(grid, video, network_calls=self.passes_in(self.steps))


@dataclass(frozen=True)
class SampleRest(Sample):
    """Take the second transformer's steps, from the state that a `Sample` with `high_steps` has `begun`."""

    stage: ClassVar[str] = "denoiser_2"
    begun: Input["Latents"] | None = None

    @property
    def first_step(self) -> int:
        return super().steps

    @property
    def steps(self) -> int:
        return self.num_inference_steps - self.first_step


@dataclass(frozen=True)
class Pause(Call["Latents"]):
    """Take the first `steps` sampler steps of a call, and return the latents that they head for. A server keeps the state, to go on."""

    stage: ClassVar[str] = "denoiser"
    call: Denoise | Sample
    steps: int

    def work(self, grid: LatentGrid) -> Work:
        return replace(self.call.work(grid), network_calls=max(self.call.passes_in(self.steps), 1))

    @property
    def left_out(self) -> str | None:
        return word_skipped(self.call.skipped_in(self.steps), computed=self.call.passes_in(self.steps))


@dataclass(frozen=True)
class DenoiseAgain(Denoise):
    """Make another draft, unless `best` scores `enough` already."""

    best: Input["Latents"] | None = None
    enough: float = 1.0

    def answer(self) -> "Latents | None":
        """Return `best` where it is good enough, so that the stage need not work."""
        best = cast("Latents", self.best)
        return best if best.score is not None and best.score >= self.enough else None


@dataclass(frozen=True)
class ChooseDraft(Call["Latents"]):
    """Judge drafts that were made under the same conditions by the denoiser's error, and return the best with its score."""

    stage: ClassVar[str] = "denoiser"
    prompt_embeds: Input["PromptEmbeds"]
    drafts: tuple[Input["Latents"], ...]
    video: VideoShape
    pins: tuple[Pin, ...] = ()
    guides: tuple[Guide, ...] = ()
    loras: tuple[LoraUse, ...] = ()

    def work(self, grid: LatentGrid) -> Work:
        passes = Sampling((*JUDGING_LEVELS, 0.0), Guidance(), 0)
        work = _sampling_work(grid, self.video, sampling=passes, guides=self.guides)
        return replace(work, network_calls=work.network_calls * len(self.drafts))


@dataclass(frozen=True)
class ChooseByReward(Call["Latents"]):
    """Decode drafts of a prompt, let the reward model score them, and return the best with its score."""

    stage: ClassVar[str] = "reward"
    weight: ClassVar[float] = VAE_WEIGHT
    prompt: Input[str]
    drafts: tuple[Input["Latents"], ...]
    video: VideoShape

    def work(self, grid: LatentGrid) -> Work:
        return _latent_work(grid, self.video, network_calls=len(self.drafts))


@dataclass(frozen=True)
class DenoiseSound(Call["AudioLatents"]):
    """Turn noise into audio latents without a video. `video` only gives the length; `sampling.guidance` applies to the sound."""

    stage: ClassVar[str] = "denoiser"
    prompt_embeds: Input["PromptEmbeds"]
    video: VideoShape
    sampling: Sampling
    loras: tuple[LoraUse, ...] = ()

    def work(self, grid: LatentGrid) -> Work:
        tokens = grid.audio_tokens_of(self.video)
        return Work(self.sampling.network_calls, tokens, tokens * AUDIO_LATENT_BYTES)


@dataclass(frozen=True)
class Upsample(Call["Latents"]):
    """Change the size or frame rate of latents with the upsampler `network`; `video` is the size of the result."""

    stage: ClassVar[str] = "upsampler"
    weight: ClassVar[float] = UPSAMPLER_WEIGHT
    latents: Input["Latents"]
    video: VideoShape
    network: str = "upsampler"

    def work(self, grid: LatentGrid) -> Work:
        return _latent_work(grid, self.video)


@dataclass(frozen=True)
class Refine(Call["Latents"]):
    """Stage 2: add noise up to the first sigma to upsampled latents, and denoise them to add detail."""

    stage: ClassVar[str] = "refiner"
    prompt_embeds: Input["PromptEmbeds"]
    latents: Input["Latents"]
    video: VideoShape
    sampling: Sampling
    pins: tuple[Pin, ...] = ()
    guides: tuple[Guide, ...] = ()
    loras: tuple[LoraUse, ...] = ()
    sound_pins: tuple[SoundPin, ...] = ()

    def work(self, grid: LatentGrid) -> Work:
        return _sampling_work(grid, self.video, sampling=self.sampling, guides=self.guides)


@dataclass(frozen=True)
class DecodeAudio(Call["Waveform"]):
    """Decode the audio of consecutive clips. `heard` is how many audio latents of each clip repeat the clip before."""

    stage: ClassVar[str] = "audio_decoder"
    weight: ClassVar[float] = AUDIO_WEIGHT
    clips: tuple[Input["Latents"], ...]
    video: VideoShape
    heard: tuple[int, ...] = (0,)

    def work(self, grid: LatentGrid) -> Work:
        return Work(len(self.clips), grid.audio_tokens_of(self.video) // len(self.clips), int(self.video.seconds * SOUND_BYTES))


@dataclass(frozen=True)
class DecodeSound(Call[Video]):
    """Decode audio latents into a sound file ("m4a" or "wav") that is exactly as long as `video`."""

    stage: ClassVar[str] = "audio_decoder"
    weight: ClassVar[float] = AUDIO_WEIGHT
    audio: Input["AudioLatents"]
    video: VideoShape
    container: str = "m4a"

    def work(self, grid: LatentGrid) -> Work:
        return Work(1, grid.audio_tokens_of(self.video), int(self.video.seconds * SOUND_FILE_BYTES[self.container]))


@dataclass(frozen=True)
class DecodeClip(Call["DecodedClip"]):
    """Decode a clip of the size `video` once for two uses: the video shows all but its first `repeated` frames, and the next clip begins
    with its last `tail` frames.
    """

    stage: ClassVar[str] = "vae_decoder"
    weight: ClassVar[float] = VAE_WEIGHT
    latents: Input["Latents"]
    video: VideoShape
    repeated: int
    tail: int

    @property
    def output_bytes(self) -> int:
        return 3 * self.video.height * self.video.width * (self.video.num_frames - self.repeated + FLOAT * self.tail)

    def work(self, grid: LatentGrid) -> Work:
        return Work(1, grid.tokens_of(self.video), self.output_bytes)


@dataclass(frozen=True)
class DecodeVideo(Call[Video]):
    """Decode consecutive clips into an encoded file.

    Each clip repeats the last `overlap` frames of the clip before, which are shown once. `video` is the size of the whole. `container` is
    "mp4", or "png", "webp" or "jpeg" for a single frame. `sound` is as long as the video (None: silent), or the footage whose sound
    it gets, in families without stages for sound.
    `decoded` are the first clips, as far as they have been decoded already; they show `decoded_frames` frames.

    The rest is for what is noticed in the video: the given `picture` that it should begin with, the `drafts` that were chosen by their
    scores, and the score that would have been `enough`.
    """

    stage: ClassVar[str] = "vae_decoder"
    weight: ClassVar[float] = VAE_WEIGHT
    clips: tuple[Input["Latents"], ...]
    video: VideoShape
    overlap: int = 0
    container: str = "mp4"
    sound: Input["Waveform"] | Footage | None = None
    picture: Input["Latents"] | None = None
    drafts: tuple[Input["Latents"], ...] = ()
    enough: float = 0.0
    decoded: tuple[Input["DecodedClip"], ...] = ()
    decoded_frames: int = 0

    def work(self, grid: LatentGrid) -> Work:
        clips = len(self.clips) - len(self.decoded)
        rest = replace(self.video, num_frames=self.video.num_frames - max(self.decoded_frames - self.overlap, 0))
        return Work(clips, grid.tokens_of(rest) // clips, self.video.pixels // PIXELS_PER_BYTE)


@dataclass(frozen=True)
class DecodeTiny(DecodeVideo):
    """Decode all clips with the family's tiny decoder instead of its VAE."""

    weight: ClassVar[float] = TINY_DECODER_WEIGHT

    @property
    def left_out(self) -> str:
        return "the VAE's decoder"


@dataclass(frozen=True)
class EstimateFlow(Call["OpticalFlow"]):
    """Estimate where the pixels of each frame are in the next one, in `video.num_frames` frames from frame `start` on.

    The frames are those of an uploaded or a finished video, resampled to the size and frame rate of `video`. `both_ways`: also estimate the
    motion back, and find what the next frame hides.
    """

    stage: ClassVar[str] = "optical_flow"
    weight: ClassVar[float] = FLOW_WEIGHT
    footage: Footage | Input[Video]
    start: int
    video: VideoShape
    both_ways: bool = False

    def work(self, grid: LatentGrid) -> Work:
        numbers = (5 if self.both_ways else 2) * (self.video.num_frames - 1) * self.video.height * self.video.width
        return Work(2 if self.both_ways else 1, grid.tokens_of(self.video), numbers * FLOW_BYTES)


@dataclass(frozen=True)
class DrawFlow(Call[Video]):
    """Draw the optical flow of consecutive parts of a video: the hue is the direction, the brightness the speed.

    `video` is the size of the whole. Its last frame repeats the one before, since no frame follows that it moves to. What the next frame
    hides is white, where the flow says it.
    """

    stage: ClassVar[str] = "optical_flow"
    flows: tuple[Input["OpticalFlow"], ...]
    video: VideoShape

    def work(self, grid: LatentGrid) -> Work:
        return Work(1, grid.tokens_of(self.video), self.video.pixels // PIXELS_PER_BYTE)


@dataclass(frozen=True)
class RequestVideo(Call[Video]):
    """Have another server make a video. What is None, it chooses."""

    stage: ClassVar[str] = "engine"
    prompt: Input[str]
    video: VideoShape
    seed: int
    negative_prompt: str | None = None
    num_inference_steps: int | None = None
    guidance_scale: float | None = None
    picture: Picture | Input[Video] | None = None

    def work(self, grid: LatentGrid) -> Work:
        pixels = self.video.pixels
        return Work(self.num_inference_steps or USUAL_STEPS, max(pixels // USUAL_TOKEN_PIXELS, 1), pixels // PIXELS_PER_BYTE)


def _sampling_work(grid: LatentGrid, video: VideoShape, *, sampling: Sampling, guides: tuple[Guide, ...]) -> Work:
    """Estimate the cost of sampling. Guides add tokens to every pass, but not to the result."""
    work = _latent_work(grid, video, network_calls=sampling.network_calls)
    return replace(work, tokens=work.tokens + grid.audio_tokens_of(video) + sum(grid.tokens_of(guide.video) for guide in guides))


def _bytes_of(text: Input[str]) -> int:
    return ENHANCED_BYTES if isinstance(text, Ref) else len(text.encode())


def _latent_work(grid: LatentGrid, video: VideoShape, *, network_calls: int = 1) -> Work:
    tokens = grid.tokens_of(video)
    return Work(network_calls, tokens, tokens * grid.channels * FLOAT)
