"""Run the text encoder and VAE encoder stages, which turn a prompt and its media into the denoiser's inputs.

These stages serve diffusers' modular pipelines. Such a pipeline is a sequence of steps, which diffusers calls blocks.

`prepare` runs on the CPU. It decodes the uploads, and runs the blocks that resize them. `kinds.py` lists these
"preparing" blocks under `PREPARING_STAGE`. Then `run` runs the stage's own blocks.
"""

from collections.abc import Callable
from dataclasses import dataclass
from functools import partial
from typing import Any, cast

import numpy as np
import torch
from PIL import Image
from torch import Tensor

from aiprod_components.architectures.modular.blocks import StageBlocks, shape_inputs
from aiprod_components.architectures.modular.family import ModularFamily
from aiprod_components.architectures.modular.inputs import DecodedMedia, DecodedVideo, Values
from aiprod_components.architectures.modular.kinds import PREPARING_STAGE
from aiprod_components.architectures.modular.networks import load_networks
from aiprod_components.architectures.modular.references import AUDIOS_FIELD, IMAGES_FIELD, VIDEOS_FIELD, References
from aiprod_components.calls import FLOAT32_BYTES, EncodePrompt
from aiprod_components.calls.images import EncodeImages, EncodePromptWithImages, Images
from aiprod_components.media.audio import STEREO, read_audio
from aiprod_components.media.footage import read_footage
from aiprod_components.media.images import as_image, guess_pixels, read_image, read_whole_image
from aiprod_components.media.output.technical_check import cells_of
from aiprod_components.stages.base import Progress
from aiprod_components.tensors import Tail, TensorTree
from aiprod_components.values import Footage, InputAudio

Encode = EncodePrompt | EncodeImages
ReportProgress = Callable[[], None]  # called during long work; raises if the job is cancelled


@dataclass(frozen=True)
class PreparedMedia:
    """A call whose uploads have been read.

    - `inputs`: the pipeline's inputs, by name.
    - `outputs`: the outputs of the preparing blocks, by name.
    - `first_frame_colours`: a coarse grid of colours of the uploaded first frame, if there is one. The quality check
      compares this grid with the start of the finished video.
    """

    inputs: Values
    outputs: Values
    first_frame_colours: Tensor | None


class _Encoder:
    """The base of both encoder stages.

    `parts` has the loaded components that the stage's blocks use, such as networks, by name.
    `run` returns a pair: the names of the pipeline's inputs, and the blocks' outputs that later stages get.
    """

    def __init__(self, family: ModularFamily, stage: str, parts: Values) -> None:
        self._family = family
        self._inputs = family.kind.inputs.load()
        self._blocks = StageBlocks(family, stage, parts)
        self._preparing = StageBlocks(family, PREPARING_STAGE, {}) if PREPARING_STAGE in family.kind.blocks else None

    def prepared_bytes(self, call: Encode) -> int:
        """Estimate the RAM that `prepare` takes, at 3 bytes per pixel."""
        if (images := _images_of(call)) is None:
            return 0
        pixels = images.frame_count * images.video.height * images.video.width
        # References are uploads that show the model what to put into the video. If the model has no rules for their
        # sizes, each reference image is cropped to the video's size.
        if (references := self._family.references_of(images)) is None:
            return 3 * (pixels + len(images.references) * images.video.height * images.video.width)
        # Otherwise, each reference image is in RAM twice: scaled for the model, and in its original size.
        scaled_pixels = references.image_tokens * references.grid.space**2  # a token covers `space` x `space` pixels
        pixels += scaled_pixels + sum(map(guess_pixels, images.references))
        return 3 * pixels + self._timed_bytes(references)  # `_timed_bytes` counts the reference videos and audio

    def prepare(self, call: Encode, progress: Progress) -> PreparedMedia:
        given = self._inputs.for_prompt(cast(str, call.prompt)) if isinstance(call, EncodePrompt) else {}
        if (images := _images_of(call)) is None:
            return PreparedMedia(given | self._inputs.for_media(DecodedMedia()), {}, None)
        read = self._read(images, partial(progress.advance, 0, 1))
        given |= self._inputs.for_media(read) | shape_inputs(images.video)
        made = {} if self._preparing is None else self._inputs.prepare_media(self._preparing, given)
        first = None if read.first_frame is None else cells_of(torch.from_numpy(np.array(read.first_frame))[None])[0]
        return PreparedMedia(given, made, first)

    def run(self, call: Encode | PreparedMedia, progress: Progress) -> TensorTree:
        prepared = call if isinstance(call, PreparedMedia) else self.prepare(call, progress)
        made = prepared.outputs | self._encode(prepared.inputs | prepared.outputs, partial(progress.advance, 0, 1))
        progress.advance(1, 1)
        outputs = {name: value for name, value in made.items() if name not in self._family.kind.unused_outputs and _can_travel(value)}
        return TensorTree.of((list(prepared.inputs), outputs), picture=prepared.first_frame_colours)

    def _read(self, images: Images, watch: ReportProgress) -> DecodedMedia:
        def frame(given: Any) -> Image.Image:
            watch()
            if isinstance(given, Tail):
                return Image.fromarray(given.pixels[0, -1].numpy())
            return Image.fromarray(read_image(as_image(given), height=images.video.height, width=images.video.width)[0, 0])

        first, last = (None if each is None else frame(each) for each in (images.first, images.last))
        if (references := self._family.references_of(images)) is None:
            return DecodedMedia(first, last, tuple(map(frame, images.references)))
        stills: list[Image.Image] = []
        for image in images.references:
            watch()
            stills.append(Image.fromarray(read_whole_image(image, field=IMAGES_FIELD)))
        videos: list[DecodedVideo] = []
        for footage in references.videos:
            audio = self._read_audio(references, footage, watch) if references.seconds_of(footage) else None
            videos.append(DecodedVideo(self._read_frames(references, footage, watch), audio))
        audios = [self._read_audio(references, audio, watch) for audio in references.audios]
        return DecodedMedia(first, last, tuple(stills), tuple(videos), tuple(audios))

    def _timed_bytes(self, references: References) -> int:
        """Count the bytes of the reference videos and audio that this stage reads."""
        raise NotImplementedError

    def _read_frames(self, references: References, footage: Footage, watch: ReportProgress) -> np.ndarray:
        raise NotImplementedError

    def _read_audio(self, references: References, medium: Footage | InputAudio, watch: ReportProgress) -> Tensor:
        raise NotImplementedError

    def _encode(self, values: Values, watch: ReportProgress) -> Values:
        raise NotImplementedError


class ModularPromptEncoder(_Encoder):
    """The text encoder stage. It sees a few frames of each reference video, and of audio only that it is there."""

    def __init__(self, family: ModularFamily, *, device: torch.device) -> None:
        networks = load_networks(family, "text_encoder", device=device)
        parts = family.kind.inputs.load().load_text_parts(family.part, networks["text_encoder"], device=device)
        super().__init__(family, "text_encoder", parts | networks)

    def _timed_bytes(self, references: References) -> int:
        return 3 * sum(references.seen_shape_of(each).pixels for each in references.videos)

    def _read_frames(self, references: References, footage: Footage, watch: ReportProgress) -> np.ndarray:
        shape = references.shape_of(footage)
        frames = np.zeros((shape.num_frames, shape.height, shape.width, 3), np.uint8)  # pages that stay zero take no memory
        seen = read_footage(footage, **vars(references.seen_shape_of(footage)), watch=watch, field=VIDEOS_FIELD)
        frames[:: references.rules.encoder_frame_stride] = seen[0]
        return frames

    def _read_audio(self, references: References, medium: Footage | InputAudio, watch: ReportProgress) -> Tensor:
        return torch.zeros(STEREO, 0)

    def _encode(self, values: Values, watch: ReportProgress) -> Values:
        return self._blocks.run(values)


class ModularVAEEncoder(_Encoder):
    def __init__(self, family: ModularFamily, *, device: torch.device) -> None:
        super().__init__(family, "vae_encoder", load_networks(family, "vae_encoder", device=device))

    def _timed_bytes(self, references: References) -> int:
        samples = round(STEREO * references.audio_seconds * references.rules.sample_rate)
        return 3 * sum(references.shape_of(each).pixels for each in references.videos) + FLOAT32_BYTES * samples

    def _read_frames(self, references: References, footage: Footage, watch: ReportProgress) -> np.ndarray:
        return read_footage(footage, **vars(references.shape_of(footage)), watch=watch, field=VIDEOS_FIELD)[0]

    def _read_audio(self, references: References, medium: Footage | InputAudio, watch: ReportProgress) -> Tensor:
        rate = references.rules.sample_rate
        seconds = max(references.seconds_of(medium), 1 / rate)
        field = VIDEOS_FIELD if isinstance(medium, Footage) else AUDIOS_FIELD
        return torch.from_numpy(read_audio(medium, sample_rate=rate, start=0.0, seconds=seconds, watch=watch, field=field))

    def _encode(self, values: Values, watch: ReportProgress) -> Values:
        return self._inputs.encode_media(self._blocks, values, watch)


def _images_of(call: Encode) -> Images | None:
    return call.pictures if isinstance(call, EncodeImages | EncodePromptWithImages) else None


def _can_travel(value: Any) -> bool:
    if isinstance(value, list | tuple):
        return all(map(_can_travel, value))
    return isinstance(value, Tensor | str | int | float)
