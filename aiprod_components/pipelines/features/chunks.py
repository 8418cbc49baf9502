"""Plan a video of any length as a series of chunks, each as long as the clips that the model was trained on.

Each chunk after the first begins with the last frames of the previous chunk; the video shows these frames only once.
`ChunkRecorder` adds the calls of stage 1 and stage 2 for every chunk, even if there is only one.

A *pin* holds some of the video's latents fixed during sampling. A *guide* is extra latents that the network sees beside
the video's, such as a keyframe. A *draft* is a result of stage 1.
"""

import hashlib
from collections.abc import Callable
from dataclasses import dataclass, fields, replace
from typing import TYPE_CHECKING, Any

from aiprod_components.calls import (
    AudioPin,
    ChooseByReward,
    ChooseDraft,
    DecodeAudio,
    DecodeClip,
    DecodeVideo,
    Denoise,
    DenoiseAgain,
    EncodeDecodedTail,
    EncodeImage,
    EncodeTail,
    Guidance,
    Guide,
    LoraUse,
    Pin,
    Refine,
    Sampling,
    Upsample,
)
from aiprod_components.calls.preserved import PreservedAudio, PreservedFrames
from aiprod_components.errors import InvalidRequestError
from aiprod_components.families.base import Family
from aiprod_components.lora.description import DISTILLED
from aiprod_components.pipelines.request.field_types import UPSCALES
from aiprod_components.pipelines.request.mixins import MAX_DRAFTS, TEMPORAL_UPSAMPLER, Chunked, at_double_rate
from aiprod_components.pipelines.request.video_request import MAX_SEED
from aiprod_components.plan import Input, PlanBuilder, Ref
from aiprod_components.values import Footage, VideoShape

if TYPE_CHECKING:  # so that planning does not load torch
    from aiprod_components.tensors import DecodedClip, Latents, PromptEmbeds, Waveform

# With `best_of`, a chunk has several candidate drafts. Each draft gets one of these letters in the names of its steps.
DRAFT_SUFFIXES = "abcdefgh"[:MAX_DRAFTS]


@dataclass(frozen=True)
class Chunk:
    """A part of a video: its index, its first frame in the video, and its own shape."""

    index: int
    start: int
    video: VideoShape

    def name(self, step: str) -> str:
        """Return the name of a plan step for this chunk: STEP for the first chunk, STEP_2 for the second, and so on."""
        return step if self.index == 0 else f"{step}_{self.index + 1}"

    def seed(self, of_video: int, letter: str = "") -> int:
        """Return the seed of this chunk's noise, or with a `letter` that of a further draft.

        It is a hash, since seed + 1 would repeat the first chunk of the next seed's video.
        """
        if self.index == 0 and not letter:
            return of_video
        digest = hashlib.sha256(f"{of_video}:{self.index}{letter}".encode()).digest()
        return int.from_bytes(digest[:8], "little") % (MAX_SEED + 1)

    def shows(self, frame: int) -> bool:
        """Return whether this chunk contains a frame, which is counted from the start of the whole video."""
        return self.start <= frame < self.start + self.video.num_frames


@dataclass(frozen=True)
class StageChunk:
    """A chunk at the resolution of stage 1 or stage 2."""

    chunk: Chunk
    video: VideoShape  # the chunk's shape in this stage; `chunk.video` is its shape at full size
    suffix: str = ""  # keeps the step names of the two stages apart: "_half" for the smaller size


@dataclass(frozen=True)
class Conditioning:
    """The images, videos and audio that condition a stage, in addition to the prompt."""

    pins: tuple[Pin, ...] = ()
    guides: tuple[Guide, ...] = ()
    audio_pins: tuple[AudioPin, ...] = ()

    @property
    def first_image(self) -> "Input[Latents] | None":
        """The latents of the image that is fully pinned as the chunk's first frame, if any."""
        return next((pin.latents for pin in self.pins if (pin.frame, pin.strength, pin.part) == (0, 1.0, None)), None)


# A function that adds the steps which encode a chunk's conditioning, and returns that conditioning.
Conditioner = Callable[[PlanBuilder, StageChunk], Conditioning]
# A function that returns the video's soundtrack (None: silence), after adding any steps that this needs.
AudioSource = Callable[[PlanBuilder], Ref["Waveform"] | Footage | None]


@dataclass(frozen=True)
class Stage1:
    """The settings of stage 1. `sampling` returns the sampler's settings for a video shape and a seed.

    With `makes_final_audio`, the video gets stage 1's audio. Otherwise it gets the audio of stage 2.
    """

    sampling: Callable[[VideoShape, int], Sampling]
    loras: tuple[LoraUse, ...]
    condition: Conditioner
    makes_final_audio: bool = True


def distilled_stage1(request: Chunked, family: Family, *, condition: Conditioner) -> Stage1:
    """Return a stage 1 that samples in the family's predefined steps without guidance, using distilled weights or a
    LoRA.

    The LoRA applies to the denoiser's own weights, so that one pool of replicas serves every pipeline.
    """
    if not family.is_distilled and DISTILLED not in family.loras:
        raise InvalidRequestError(
            f"pipeline {request.pipeline} needs a LoRA named {DISTILLED}, which {family.name} has not; "
            "put it into the folder loras of its weights",
            field="pipeline",
        )
    if DISTILLED in [lora.name for lora in request.loras]:
        raise InvalidRequestError(
            f"loras names {DISTILLED!r}, which this pipeline adds itself; leave it out{family.trained_version_hint(DISTILLED)}",
            field="loras",
        )
    own = () if family.is_distilled else (family.lora(DISTILLED).use(),)
    sigmas = family.sampling.distilled_sigmas
    loras = tuple(dict.fromkeys(own + request.loras_of("denoiser", family)))
    return Stage1(lambda video, seed: Sampling(sigmas, Guidance(), seed), loras, condition, makes_final_audio=False)


def chunks_of(request: Chunked, family: Family) -> list[Chunk]:
    """Split a video into as few chunks as cover it."""
    spans = enumerate(request.spans(family))
    return [Chunk(index, start, replace(request.video, num_frames=end - start)) for index, (start, end) in spans]


def first_frame(request: Chunked, *, antialias: bool = True) -> Conditioner:
    """Pin the request's image, if it has one, to the video's first frame. `antialias` applies when it is downscaled."""

    def condition(steps: PlanBuilder, target: StageChunk) -> Conditioning:
        if request.image is None or target.chunk.index > 0:
            return Conditioning()
        encode = EncodeImage(request.image.picture, target.video.height, target.video.width, antialias)
        return Conditioning(pins=(Pin(steps.add(f"first_frame{target.suffix}", encode), 0, request.image.strength),))

    return condition


class ChunkRecorder:
    """Adds the calls of a request's chunks to a plan. The video gets `kept_frames` and `kept_audio` from an upload."""

    def __init__(
        self,
        request: Chunked,
        steps: PlanBuilder,
        family: Family,
        *,
        kept_frames: PreservedFrames | None = None,
        kept_audio: PreservedAudio | None = None,
    ) -> None:
        self._request = request
        self._steps = steps
        self._family = family
        self._kept_frames = kept_frames
        self._kept_audio = kept_audio
        self._by_chunk = request.chunk_cameras(family)
        self._chunks = chunks_of(request, family)
        self._texts = request.texts(steps, family)
        self._prompts = request.encode_texts(steps, self._texts)
        self._image: Input[Latents] | None = None  # the image that the video begins with
        self._chosen: list[Ref[Latents]] = []  # the drafts that were chosen by score
        self._decoded: list[Ref[DecodedClip]] = []  # the first chunks, as far as they are decoded already
        self._decoded_bytes = 0

    def one_stage(self, stage1: Stage1, *, sound: AudioSource | None = None) -> None:
        """Add stage 1 at full size, and the decoding. `sound` replaces the audio that is decoded from the latents."""
        self._without_stage_2(stage1, [StageChunk(chunk, chunk.video) for chunk in self._chunks], sound=sound)

    def _without_stage_2(self, stage1: Stage1, targets: list[StageChunk], *, sound: AudioSource | None) -> None:
        """Add stage 1 and the decoding, which enlarges drafts that are smaller than the video."""
        drafts: list[Ref[Latents]] = []
        for target in targets:
            chunk = target.chunk
            is_shown = target.video == chunk.video
            given = self._with_tail(target, drafts, stage1.condition(self._steps, target), name="draft_tail", is_shown=is_shown)
            if chunk.index == 0:
                self._image = given.first_image
            drafts.append(self._denoise(target, stage1, given))
        self._finish(drafts, sound=sound or self._decode_audio(drafts))

    def two_stages(self, stage1: Stage1, *, upscale: float, condition_refiner: Conditioner, sound: AudioSource | None = None) -> None:
        """Add stage 1 at 1 / `upscale` of the size, the upsampling, stage 2 in a few unguided steps, and the decoding.

        `condition_refiner` is the conditioning of stage 2. `sound` replaces the audio that is decoded from the latents.
        """
        numerator, denominator, network = UPSCALES[upscale]
        self._check_upscale(upscale)
        targets = [StageChunk(chunk, _scaled(chunk.video, denominator, numerator), "_half") for chunk in self._chunks]
        if not self._family.sampling.refinement_sigmas:
            self._without_stage_2(stage1, targets, sound=sound)
            return
        unguided = self._unguided_prompts()
        drafts: list[Ref[Latents]] = []
        refined: list[Ref[Latents]] = []
        for chunk, small in zip(self._chunks, targets, strict=True):
            full = StageChunk(chunk, chunk.video)
            given = self._with_tail(small, drafts, stage1.condition(self._steps, small), name="draft_tail", is_shown=False)
            given_again = self._with_tail(full, refined, condition_refiner(self._steps, full), name="refined_tail", is_shown=True)
            if chunk.index == 0:
                self._image = given_again.first_image
            drafts.append(self._denoise(small, stage1, given))
            doubled = self._steps.add(chunk.name("doubled"), Upsample(drafts[-1], chunk.video, network))
            refined.append(self._refine(chunk, unguided[chunk.index], doubled, given_again))
        self._finish(refined, sound=sound or self._decode_audio(drafts if stage1.makes_final_audio else refined))

    def _unguided_prompts(self) -> list[Ref["PromptEmbeds"]]:
        """The prompts for stage 2, which has no negative prompt."""
        if self._request.effective_negative_prompt is None or not self._family.encodes_prompts_separately:
            return self._prompts
        return self._request.encode_texts(self._steps, self._texts, alone=True)

    def _check_upscale(self, upscale: float) -> None:
        numerator, denominator, network = UPSCALES[upscale]
        if upscale != 2 and not self._family.has(network):
            raise InvalidRequestError(f"upscale {upscale:g} needs weights that {self._family.name} has not; ask for 2", field="upscale")
        if numerator > denominator:
            return
        try:
            self._family.limits.check(_scaled(self._request.video, denominator, numerator))
        except InvalidRequestError as error:
            message = f"upscale {upscale:g} gives a draft outside the model's limits: {error.message}; ask for a smaller size, or for 2"
            raise InvalidRequestError(message, field="upscale") from error

    def _denoise(self, target: StageChunk, stage1: Stage1, given: Conditioning) -> Ref["Latents"]:
        chunk = target.chunk
        sampling = stage1.sampling(target.video, chunk.seed(self._request.seed))
        loras = self._with_own_camera(stage1.loras, chunk)
        call = Denoise(self._prompts[chunk.index], target.video, sampling, given.pins, given.guides, loras, given.audio_pins)
        draft = self._steps.add(chunk.name("draft"), call)
        if self._request.best_of > 1 or self._request.quality_threshold is not None:
            self._chosen.append(draft := self._choose(chunk, draft, call))
        return draft

    def _with_own_camera(self, loras: tuple[LoraUse, ...], chunk: Chunk) -> tuple[LoraUse, ...]:
        """Return the first chunk's LoRAs of stage 1 as those of a chunk whose prompt may ask for another move."""
        if self._by_chunk[chunk.index] is self._request:
            return loras
        first, own = (each.loras_of("denoiser", self._family) for each in (self._request, self._by_chunk[chunk.index]))
        return loras if own == first else (*(use for use in loras if use not in first), *own)

    def _choose(self, chunk: Chunk, draft: Ref["Latents"], call: Denoise) -> Ref["Latents"]:
        """Add further drafts, each from other noise, and the choice of the best. If even that is not good enough, one more is made."""

        def again(letter: str) -> Denoise:
            return replace(call, sampling=replace(call.sampling, seed=chunk.seed(self._request.seed, letter)))

        def best(step: str, *drafts: Ref["Latents"]) -> Ref["Latents"]:
            if self._family.has_reward:
                return self._steps.add(chunk.name(step), ChooseByReward(self._texts[chunk.index], drafts, call.video))
            loras = self._by_chunk[chunk.index].loras_of("denoiser", self._family)  # without the pipeline's own, for few steps
            return self._steps.add(chunk.name(step), ChooseDraft(call.prompt_embeds, drafts, call.video, call.pins, call.guides, loras))

        others = [self._steps.add(chunk.name(f"draft_{letter}"), again(letter)) for letter in DRAFT_SUFFIXES[1 : self._request.best_of]]
        chosen = best("best", draft, *others)
        if (enough := self._request.quality_threshold) is None:
            return chosen
        last = self._steps.add(chunk.name("draft_again"), DenoiseAgain(**_fields_of(again("again")), best=chosen, enough=enough))
        return best("best_again", chosen, last)

    def _refine(self, chunk: Chunk, prompt: Ref["PromptEmbeds"], doubled: Ref["Latents"], given: Conditioning) -> Ref["Latents"]:
        sampling = Sampling(self._family.sampling.refinement_sigmas, Guidance(), chunk.seed(self._request.seed))
        loras = self._by_chunk[chunk.index].loras_of("refiner", self._family)
        call = Refine(prompt, doubled, chunk.video, sampling, given.pins, given.guides, loras, given.audio_pins)
        return self._steps.add(chunk.name("refined"), call)

    def _with_tail(
        self, target: StageChunk, before: list[Ref["Latents"]], given: Conditioning, *, name: str, is_shown: bool
    ) -> Conditioning:
        """Add the last frames of the previous chunk, with their audio, to the conditioning.

        They are decoded and encoded again: a chunk's first latent stands for one frame, its last latents for several
        each. `is_shown` says that the final video consists of the chunks `before`.
        """
        if not before:
            return given
        length = self._audio_lengths[target.chunk.index - 1][0]
        again = self._audio_lengths[target.chunk.index][1]
        audio = (AudioPin(before[-1], 0, (length - again, length)),) if again else ()
        previous = self._chunks[target.chunk.index - 1]
        overlap = self._family.chaining.overlap
        if is_shown and (decoded := self._decode(previous, before[-1])) is not None:
            encode = EncodeDecodedTail(decoded, replace(target.video, num_frames=self._family.grid.frames_in(overlap)))
        else:
            encode = EncodeTail(before[-1], replace(target.video, num_frames=previous.video.num_frames), overlap)
        tail = self._steps.add(target.chunk.name(name), encode)
        return replace(given, pins=(Pin(tail, 0, 1.0), *given.pins), audio_pins=(*audio, *given.audio_pins))

    def _decode(self, chunk: Chunk, clip: Ref["Latents"]) -> Ref["DecodedClip"] | None:
        """Decode a chunk once for both its tail and the video. Returns None if the frames would take too much memory.

        That depends on no later chunk and not on `double_frame_rate`, so that an extension or a doubled video finds the
        same steps.
        """
        overlap = self._family.grid.frames_in(self._family.chaining.overlap)
        call = DecodeClip(clip, chunk.video, overlap if chunk.index else 0, overlap)
        self._decoded_bytes += call.output_bytes
        if self._decoded_bytes > self._family.chaining.decoded_bytes:
            return None
        self._decoded.append(self._steps.add(chunk.name("frames"), call))
        return self._decoded[-1]

    @property
    def _audio_lengths(self) -> list[tuple[int, int]]:
        """For each chunk the number of its audio latents, and how many of them repeat the end of the chunk before.

        Chunks begin at the audio latent nearest to their first frame, so that rounding errors do not add up.
        """
        grid = self._family.grid
        end = 0
        found: list[tuple[int, int]] = []
        for chunk in self._chunks:
            start = grid.audio_latent(chunk.start, frame_rate=chunk.video.frame_rate)
            length = grid.audio_tokens_of(chunk.video)
            found.append((length, max(end - start, 0)))
            end = start + length
        return found

    def _decode_audio(self, clips: list[Ref["Latents"]]) -> AudioSource:
        if not self._family.makes_audio:
            return lambda steps: None
        heard = tuple(again for _, again in self._audio_lengths)
        return lambda steps: steps.add("sound", DecodeAudio(tuple(clips), self._request.video, heard))

    def _finish(self, clips: list[Ref["Latents"]], *, sound: AudioSource) -> None:
        family = self._family
        video = self._request.video
        overlap = family.grid.frames_in(family.chaining.overlap) if len(clips) > 1 else 0
        heard = sound(self._steps) if self._request.has_audio_track else None
        decoded = () if self._request.double_frame_rate else tuple(self._decoded)
        if self._request.double_frame_rate:
            clips = [self._double_frames(chunk, clip) for chunk, clip in zip(self._chunks, clips, strict=True)]
            video = at_double_rate(video)
            overlap = max(2 * overlap - 1, 0)
        noticed = (self._image, tuple(self._chosen), self._request.quality_threshold or 0.0)
        shown = self._chunks[len(decoded)].start + overlap if decoded else 0
        call = DecodeVideo(tuple(clips), video, overlap, self._request.output_format, heard, *noticed, decoded, shown)
        self._steps.add("video", replace(call, kept_frames=self._kept_frames, kept_audio=None if heard is None else self._kept_audio))

    def _double_frames(self, chunk: Chunk, clip: Ref["Latents"]) -> Ref["Latents"]:
        return self._steps.add(chunk.name("twice_as_many"), Upsample(clip, at_double_rate(chunk.video), TEMPORAL_UPSAMPLER))


def _scaled(video: VideoShape, by: int, over: int) -> VideoShape:
    return replace(video, height=video.height * by // over, width=video.width * by // over)


def _fields_of(call: Denoise) -> dict[str, Any]:
    return {field.name: getattr(call, field.name) for field in fields(call)}
