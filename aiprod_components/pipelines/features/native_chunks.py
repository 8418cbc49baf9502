"""Record the steps of the pipeline `native`, for a video of one chunk or of many.

A later chunk is image-to-video: the previous chunk is decoded, and its last frames (its "tail") take the place of the image.
`stages/splicing.py` joins the chunks.
"""

from dataclasses import replace
from typing import TYPE_CHECKING, Any

from aiprod_components.calls import DecodeAudio, DecodeVideo, EncodeFirstFrame, EncodePrompt, LoraUse, Sample, SampleRest, Schedule
from aiprod_components.calls.decoding import DecodeTail, Splice
from aiprod_components.calls.images import EncodeImages, EncodePromptWithImages, Images
from aiprod_components.calls.partial_guidance import PartialGuidance
from aiprod_components.calls.preserved import PreservedFrames
from aiprod_components.families.base import Family
from aiprod_components.pipelines.features.chunks import Chunk
from aiprod_components.pipelines.request.source_clip import has_readable_audio
from aiprod_components.plan import Input, PlanBuilder, Ref

if TYPE_CHECKING:
    from aiprod_components.pipelines.native import Native


class NativeRecorder:
    """Adds the calls of a request to a plan."""

    def __init__(self, request: "Native", steps: PlanBuilder, family: Family) -> None:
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
