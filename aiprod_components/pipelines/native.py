"""Define the pipeline `native`, which runs a model as its own diffusers pipeline would.

It generates a video or an image in one stage, with the model's own schedule and guidance.
`Native` has its fields and their checks, and `NativeRecorder` records its steps.
"""

import math
from collections.abc import Collection, Iterator, Mapping
from dataclasses import replace
from itertools import pairwise
from typing import Annotated, Any, ClassVar, Literal, Self

from pydantic import Field

from aiprod_components.calls import DecodeAudio, DecodeVideo, EncodeFirstFrame, EncodePrompt, LoraUse, Sample, SampleRest, Schedule
from aiprod_components.calls.decoding import DecodeTail, Splice
from aiprod_components.calls.images import EncodeImages, EncodePromptWithImages, Images
from aiprod_components.calls.partial_guidance import ALL_NOISE_LEVELS, PartialGuidance
from aiprod_components.calls.preserved import PreservedFrames
from aiprod_components.calls.sampling import NATIVE_SAMPLERS
from aiprod_components.diffusion.schedulers import check_sigmas
from aiprod_components.errors import InvalidRequestError
from aiprod_components.families.base import UNCHAINED, Family
from aiprod_components.families.ranges import FlowShift, NoiseLevel, Scale
from aiprod_components.media.footage import probe_footage
from aiprod_components.media.masks import validate_mask
from aiprod_components.pipelines.features.chunks import Chunk
from aiprod_components.pipelines.request.derived import as_extendable
from aiprod_components.pipelines.request.field_types import AudioField, FootageField, ImageField, OneOf, Reference
from aiprod_components.pipelines.request.mixins import Extendable
from aiprod_components.pipelines.request.source_clip import (
    audio_warnings,
    check_clip_length,
    covering_length,
    has_readable_audio,
    max_frames_from_clip,
)
from aiprod_components.pipelines.request.video_request import (
    CHAINING_HINT,
    MediaByField,
    check_interval,
    check_steps,
    check_text,
    warn_of_untrained_levels,
)
from aiprod_components.plan import Input, PlanBuilder, Ref
from aiprod_components.values import Footage, InputAudio, Loss

MIN_SIGMA_GAP = 1e-5  # min difference between two sigmas: diffusers' samplers divide by it in float32
MAX_REFERENCES = {"reference_images": 9, "reference_videos": 3, "reference_sounds": 3}  # upper limits for all models
# The fields that have no effect without guidance.
GUIDANCE_ONLY_FIELDS = ("negative_prompt", "guidance_interval", "guidance_reuse_after")
MASK_VIDEO_HINT = "for a longer video send a still mask, or edit it in parts"


class Native(Extendable, frozen=True):
    """Text (and a first frame) to a video or an image, as the model's own pipeline makes it."""

    has_stage_2: ClassVar[bool] = False
    pipeline: Literal["native"] = "native"
    negative_prompt: str = Field(default="", description="What to avoid. Needs guidance.")
    num_inference_steps: int = Field(ge=1, description="Denoising steps.")
    guidance_scale: Scale = Field(default=1.0, description="How closely to follow the prompt; 0 and 1 turn guidance off.")
    guidance_scale_2: Scale | None = Field(
        default=None,
        title="Guidance at low noise",
        description="Guidance scale of the second transformer, if the model has one. If you set only guidance_scale, both use that value.",
    )
    guidance_interval: tuple[float, float] = Field(
        default=ALL_NOISE_LEVELS, description="Noise levels (lowest, highest) between which guidance applies."
    )
    guidance_reuse_after: float = Field(
        default=1.0,
        ge=0,
        le=1,
        allow_inf_nan=False,
        description="Fraction of the steps after which guidance reuses the last difference between the predictions with the prompt "
        "and with the negative prompt. This saves a pass in each later step; 1 turns it off.",
    )
    boundary_ratio: NoiseLevel | None = Field(default=None, description="Noise level below which the second transformer denoises.")
    flow_shift: FlowShift | None = Field(default=None, description="How far the steps crowd towards high noise; 1 spaces them evenly.")
    sampler: Annotated[str, OneOf(NATIVE_SAMPLERS)] | None = Field(
        default=None, description="Sampling method. lcm draws new noise in each step."
    )
    sigmas: tuple[float, ...] | None = Field(
        default=None, description="Explicit noise levels, falling from 1 to 0. Replaces flow_shift and num_inference_steps."
    )
    last_frame: ImageField | None = None
    reference_images: tuple[ImageField, ...] = Field(default=(), max_length=MAX_REFERENCES["reference_images"])
    reference_videos: tuple[FootageField, ...] = Field(default=(), max_length=MAX_REFERENCES["reference_videos"])
    reference_sounds: tuple[AudioField, ...] = Field(default=(), max_length=MAX_REFERENCES["reference_sounds"])
    reference_video: Reference | None = None
    mask: ImageField | None = None
    mask_video: FootageField | None = None
    show_masked: bool = Field(
        default=False,
        title="Show what is masked",
        description="Let the model see what the mask selects, as a control such as depth or poses. By default it sees grey there.",
    )

    @classmethod
    def required_fields(cls, family: Family) -> frozenset[str]:
        """Do not require reference images where videos can replace them. The family checks that there is one of the
        two.
        """
        required = super().required_fields(family)
        return required if "reference_videos" in family.unsupported_fields else required - {"reference_images"}

    @classmethod
    def unsupported_fields(cls, family: Family) -> Mapping[str, str]:
        absent = super().unsupported_fields(family)
        if family.chaining != UNCHAINED:
            return absent
        return {**absent, "next_prompts": f"{family.name} makes no video in chunks; leave it out, or {CHAINING_HINT}"}

    @property
    def _is_guided(self) -> bool:
        return max(self.guidance_scale, self.guidance_scale_2 or 0) > 1

    @property
    def effective_negative_prompt(self) -> str | None:
        return self.negative_prompt if self._is_guided else None

    def drop_unused_defaults(self, given: Collection[str]) -> Self:
        return self if self._is_guided or "negative_prompt" in given else self.model_copy(update={"negative_prompt": ""})

    def _footage(self) -> dict[str, Footage]:
        given = {"reference_video": self.reference_video and self.reference_video.footage, "mask_video": self.mask_video}
        return {field: footage for field, footage in given.items() if footage is not None}

    def cropped_uploads(self) -> MediaByField:
        images = {"last_frame": self.last_frame, "mask": self.mask}
        given = {field: image for field, image in images.items() if image is not None}
        return {**self._footage(), **super().cropped_uploads(), **given}

    def trimmed_uploads(self) -> dict[str, Footage | InputAudio]:
        videos = {f"reference_videos.{index}": footage for index, footage in enumerate(self.reference_videos)}
        audios = {f"reference_sounds.{index}": audio for index, audio in enumerate(self.reference_sounds)}
        return {**self._footage(), **videos, **audios}

    def frame_count_limits(self, family: Family) -> tuple[int, float]:
        lengths = (max_frames_from_clip(footage, frame_rate=self.frame_rate, grid=family.grid) for footage in self._footage().values())
        maximum = min(lengths, default=math.inf)
        return 1 if self.last_frame is None else 2, maximum

    def lengths(self, family: Family) -> range:
        """A mask video is read whole, since all its frames decide what it selects. So it limits the video to one chunk."""
        lengths = super().lengths(family)
        return lengths if self.mask_video is None else range(lengths.start, min(lengths.stop, family.max_chunk_frames + 1), lengths.step)

    def longer_hint(self, family: Family) -> str | None:
        return super().longer_hint(family) if self.mask_video is None else MASK_VIDEO_HINT

    def spans(self, family: Family) -> list[tuple[int, int]]:
        """The chunk that ends with `last_frame` is shown to its end. So if it must be made longer, it begins earlier."""
        spans = super().spans(family)
        index = next(index for index, (_, end) in enumerate(spans) if end == self.last_frame_end)
        if self.last_frame is None or index == 0:
            return spans
        start, end = spans[index]
        earlier_by = self.sampled_frames(end - start, family) - (end - start)
        previous_start, previous_end = spans[index - 1]
        spans[index - 1 : index + 1] = [(previous_start, previous_end - earlier_by), (start - earlier_by, end)]
        return spans

    @property
    def last_frame_end(self) -> int:
        """The length of the video that ends with `last_frame`. Extensions go on from there."""
        return (*self.extends, self.num_frames)[0]

    def sampled_frames(self, shown: int, family: Family) -> int:
        """Return the length of the shortest chunk that the model can make, and that has `shown` frames."""
        return max(covering_length(shown, family.grid), family.limits.min_frames, self._frames_for_references(family))

    def _frames_for_references(self, family: Family) -> int:
        """Return the min length for the reference images: diffusers cuts their mask from the video's."""
        return 1 if family.image_tokens(self.images) else family.grid.frames_in(max(len(self.reference_images), 1))

    def check_extends(self, family: Family) -> None:
        if self.extends:
            as_extendable(self, family)
        super().check_extends(family)

    def check(self, family: Family) -> None:
        super().check(family)
        if self.mask_video is not None and (chunks := len(self.spans(family))) > 1:
            problem = f"mask_video is for one chunk of at most {family.max_chunk_frames} frames, and this video has {chunks}"
            raise InvalidRequestError(problem, field="mask_video", hint=MASK_VIDEO_HINT)
        check_text(self.negative_prompt, family=family, field="negative_prompt")
        if self.sigmas is None:
            check_steps(self.num_inference_steps, family=family)
        else:
            published = family.published_settings(self.height * self.width).get("sigmas", (1.0,))
            check_steps(len(check_sigmas(self.sigmas, min_first=published[0])) - 1, family=family, field="sigmas")
            if close := [pair for pair in pairwise(self.sigmas) if round(pair[0] - pair[1], 12) < MIN_SIGMA_GAP]:
                message = f"sigmas must lie at least {MIN_SIGMA_GAP:g} apart, got {close[0][0]} and {close[0][1]}; leave one of them out"
                raise InvalidRequestError(message, field="sigmas")
        check_interval(self.guidance_interval)
        self._check_guidance_is_used()
        for field, maximum in family.max_references.items():
            if (count := len(getattr(self, field))) > maximum:
                raise InvalidRequestError(f"{field} must be at most {maximum} for {family.name}, got {count}; leave some out", field=field)
        family.check_images(self.images)
        if self.last_frame is not None and self.num_frames == 1:
            raise InvalidRequestError("last_frame needs a video, and num_frames is 1; ask for more, or leave it out", field="last_frame")
        if self.num_frames < (minimum := self._frames_for_references(family)):
            message = f"{len(self.reference_images)} reference_images need num_frames {minimum} or more, got {self.num_frames}"
            raise InvalidRequestError(message, field="reference_images")
        if self.mask is not None and self.mask_video is not None:
            raise InvalidRequestError("mask and mask_video both say what to make anew; leave one out", field="mask")
        if self.reference_video is None and (self.mask or self.mask_video):
            field = "mask" if self.mask else "mask_video"
            raise InvalidRequestError(f"{field} says what to make anew in a video; send reference_video too", field=field)
        if self.show_masked and self.mask is None and self.mask_video is None:
            raise InvalidRequestError("show_masked needs a mask; send mask or mask_video too, or leave it out", field="show_masked")
        for field, footage in self._footage().items():
            check_clip_length(footage, num_frames=self.num_frames, frame_rate=self.frame_rate, grid=family.grid, field=field)

    def _check_guidance_is_used(self) -> None:
        """Raise InvalidRequestError for fields that have no effect without guidance."""
        for field in GUIDANCE_ONLY_FIELDS:
            if not self._is_guided and getattr(self, field) != Native.model_fields[field].default:
                message = f"{field} needs guidance, and guidance_scale is {self.guidance_scale:g}; raise it or leave {field} out"
                raise InvalidRequestError(message, field=field)

    def warnings_for(self, family: Family) -> list[str]:
        """Decode the mask, too. Raises InvalidMediaError if it is damaged."""
        trained = family.published_settings(self.height * self.width).get("sigmas")
        warnings = [
            *super().warnings_for(family),
            *warn_of_untrained_levels(self.sigmas, trained=trained, family=family),
            *self._schedule_warnings(family),
            *family.warn_of_images(self.images),
        ]
        for index, footage in enumerate(self.reference_videos):
            warnings += audio_warnings(footage, field=f"reference_videos.{index}")
        if self.reference_video is None:
            return warnings
        for field, mask in (("mask", self.mask), ("mask_video", self.mask_video)):
            warnings += [] if mask is None else validate_mask(mask, self.video, field=field)
        footage = self.reference_video.footage
        return warnings + self._mask_rate_warnings(footage) + (audio_warnings(footage) if self.has_audio_track else [])

    def describe_frame_rate_effect(self, trained: float) -> str:
        """The model does not know the frame rate, so another rate only plays its frames faster or slower."""
        if self.reference_video is not None:
            return "it still follows reference_video, but what it adds moves at another speed"
        speed = f"{self.frame_rate / trained:.3g}"
        return f"it makes the same frames, which play {speed} times as fast; leave the rate out for their natural speed"

    def _schedule_warnings(self, family: Family) -> Iterator[str]:
        for field, trained in family.trained_settings.items():
            if (given := getattr(self, field)) not in (None, trained):
                yield f"{family.name} is trained for {field} {trained:g}, and this request has {given:g}; leave it out for the best quality"

    def _mask_rate_warnings(self, footage: Footage) -> list[str]:
        """Warn of a mask that was drawn frame by frame, and saved at another rate."""
        if self.mask_video is None:
            return []
        mask = probe_footage(self.mask_video)
        clip = probe_footage(footage)
        is_frame_by_frame = mask.frames_at(mask.frame_rate) == clip.frames_at(clip.frame_rate)
        if not is_frame_by_frame or abs(mask.seconds - clip.seconds) < 0.5 / clip.frame_rate:
            return []
        rates = f"{mask.frame_rate:.5g} a second instead of {clip.frame_rate:.5g}"
        drift = f"mask_video has as many frames as reference_video, but {rates}, so they drift apart; save it at the same rate"
        return [Loss(drift, field="mask_video")]

    @property
    def images(self) -> Images:
        """The request's media, as a model's encoders get them."""
        first = self.image and self.image.picture
        videos = self.reference_videos or None
        return Images(self.video, first, self.last_frame, self.reference_images, videos, self.reference_sounds or None)

    def record(self, steps: PlanBuilder, family: Family) -> None:
        NativeRecorder(self, steps, family).record()


class NativeRecorder:
    """Adds the calls of a request to a plan, for a video of one chunk or of many.

    A later chunk is image-to-video: the previous chunk is decoded, and its last frames (its "tail") take the place of the image.
    `stages/splicing.py` joins the chunks.
    """

    def __init__(self, request: Native, steps: PlanBuilder, family: Family) -> None:
        self._request = request
        self._steps = steps
        self._family = family
        self._negative = None if family.embeds_guidance else request.effective_negative_prompt
        self._footage = None if request.reference_video is None else request.reference_video.footage
        self._prompts: dict[Input[str], Ref[Any]] = {}  # the encoded prompts, by their texts

    def record(self) -> None:
        """Add the sampling of each chunk, and then the decoding of all."""
        request = self._request
        texts = request.texts(self._steps, self._family)
        loras = [each.loras_of("denoiser", self._family) for each in request.chunk_cameras(self._family)]
        clips: list[Ref[Any]] = []
        splices: list[Splice] = []
        first_image: Ref[Any] | None = None
        tail: Ref[Any] | None = None
        shown_frames = 0
        for index, (start, end) in enumerate(request.spans(self._family)):
            chunk = Chunk(index, start, replace(request.video, num_frames=request.sampled_frames(end - start, self._family)))
            overlap = shown_frames - start
            if index > 0:
                tail = self._steps.add(chunk.name("tail"), self._tail_call(clips[-1], replace(splices[-1], previous=tail), overlap))
            last = request.last_frame if end == request.last_frame_end else None
            images = replace(request.images, video=chunk.video, first=tail or request.images.first, last=last)
            prompt, media = self._encode(chunk, texts[index], images)
            if index == 0 and request.image is not None:
                first_image = media
            clips.append(self._sample(chunk, prompt, media, images, loras[index]))
            splices.append(Splice(chunk.video.num_frames, overlap, end - start))
            shown_frames = end
        self._decode(tuple(clips), tuple(splices) if len(clips) > 1 else (), first_image)

    def _tail_call(self, clip: Ref[Any], splice: Splice, num_frames: int) -> DecodeTail:
        added = replace(self._request.video, num_frames=splice.end - splice.overlap)
        return DecodeTail((clip,), added, splices=(splice,), num_frames=num_frames)

    def _encode(self, chunk: Chunk, text: Input[str], images: Images) -> tuple[Ref[Any], Ref[Any] | None]:
        """Return the encoded prompt, and the encoded media if the model needs any."""
        request = self._request
        if seen_tokens := self._family.seen_tokens(images):
            prompt = self._steps.add(chunk.name("prompt"), EncodePromptWithImages(text, self._negative, images, seen_tokens))
        elif (prompt := self._prompts.get(text)) is None:
            prompt = self._prompts[text] = self._steps.add(chunk.name("prompt"), EncodePrompt(text, self._negative))
        if tokens := self._family.image_tokens(images):
            return prompt, self._steps.add(chunk.name("pictures"), EncodeImages(images, tokens))
        if images.first is None and not self._family.always_encodes:
            return prompt, None
        mask = request.mask or request.mask_video
        encode = EncodeFirstFrame(
            prompt, images.first, chunk.video, images.last, self._footage, mask, images.references, request.show_masked, chunk.start
        )
        return prompt, self._steps.add(chunk.name("first_frame"), encode)

    def _sample(self, chunk: Chunk, prompt: Ref[Any], media: Ref[Any] | None, images: Images, loras: tuple[LoraUse, ...]) -> Ref[Any]:
        request = self._request
        family = self._family
        second = None if request.guidance_scale_2 is None else max(request.guidance_scale_2, 1.0)
        shift = None if request.sigmas else request.flow_shift
        call = Sample(
            prompt,
            chunk.video,
            num_inference_steps=request.num_inference_steps if request.sigmas is None else len(request.sigmas) - 1,
            guidance_scale=request.guidance_scale if family.embeds_guidance else max(request.guidance_scale, 1.0),
            passes=1 if self._negative is None else 2,
            seed=chunk.seed(request.seed),
            first_frame=media,
            loras=loras,
            schedule=Schedule(shift, request.sampler, request.sigmas, request.boundary_ratio, second),
            has_last_frame=images.last is not None,
            references=len(images.references),
            control_strength=1.0 if request.reference_video is None else request.reference_video.strength,
        )
        if tokens := family.image_tokens(images):
            call = replace(call, references=0, image_tokens=tokens + family.seen_tokens(images))
        partial = PartialGuidance(request.guidance_interval, request.guidance_reuse_after)
        has_unguided_transformer = call.passes > 1 and second is not None and min(call.scales) <= 1
        if partial != PartialGuidance() or has_unguided_transformer:
            priced = replace(partial, passes=family.step_passes(call, partial))
            call = replace(call, schedule=replace(call.schedule, partial_guidance=priced))
        if (high_steps := family.high_steps(call.schedule, steps=call.num_inference_steps)) is not None:
            # Without the other transformer's LoRAs, so that another one of these finds this step in the cache.
            high_loras = tuple(use for use in call.loras if family.lora(use.name).noise != "low")
            call = replace(call, high_steps=high_steps)
            call = SampleRest(**vars(call), begun=self._steps.add(chunk.name("draft_high"), replace(call, loras=high_loras)))
        return self._steps.add(chunk.name("draft"), call)

    def _decode(self, clips: tuple[Ref[Any], ...], splices: tuple[Splice, ...], first_image: Ref[Any] | None) -> None:
        request = self._request
        footage = self._footage
        audio = footage if footage is not None and request.has_audio_track and has_readable_audio(footage) else None
        if self._family.makes_audio and not request.mute:
            audio = self._steps.add("sound", DecodeAudio(clips, request.video, splices=splices))
        decode = DecodeVideo(clips, request.video, container=request.output_format, sound=audio, picture=first_image, splices=splices)
        self._steps.add("video", replace(decode, kept_frames=self._kept_frames()))

    def _kept_frames(self) -> PreservedFrames | None:
        """Return what a mask leaves of the clip, unless a strength below 1 lets the model change it. Given images replace whole frames."""
        request = self._request
        mask = request.mask or request.mask_video
        if mask is None or request.reference_video is None or request.reference_video.strength != 1:
            return None
        first = 0 if request.image is None else 1
        end = request.last_frame_end
        spans = ((first, request.num_frames),) if request.last_frame is None else ((first, end - 1), (end, request.num_frames))
        return PreservedFrames(request.reference_video.footage, tuple(span for span in spans if span[0] < span[1]), mask)
