"""Encode training clips and captions once, and cache their latents and prompt embeddings on disk.

They are encoded by the same stages that serve requests. A cache file's name is a hash of the clip's content, its bucket
(the size and length at which it is trained) and the encoder. So a renamed clip is still found in the cache, and a
changed clip is encoded again.
"""

import hashlib
import json
import logging
import os
from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import asdict, dataclass, replace
from functools import cached_property, partial
from pathlib import Path
from typing import Any, NamedTuple

import torch
from jaxtyping import Float, UInt8
from safetensors import safe_open
from torch import Tensor

from aiprod.training.data.check import Clip
from aiprod.training.data.entries import are_finite, is_cached, read_cache_entry, save_atomically
from aiprod.training.data.files import mark_as_output, safe_output_path
from aiprod.training.data.inspection import drop_inspection_on_failure
from aiprod.training.data.prefetcher import prefetching
from aiprod.training.hooks import hooks_of
from aiprod_components.calls import DecodeAudio, DecodeVideo, EncodeAudio, EncodeFrames, EncodePrompt
from aiprod_components.errors import InvalidRequestError
from aiprod_components.families.base import Family
from aiprod_components.families.fingerprint import files_below, files_in, fingerprint_of
from aiprod_components.families.training import LATENTS_KEY, Codec
from aiprod_components.files.presence import is_dir
from aiprod_components.files.user_files import write_file
from aiprod_components.local import LocalStages, NoProgress
from aiprod_components.media.controls import CONTROLS
from aiprod_components.media.films import SAMPLE_RATE, read_film, read_film_audio, read_film_mask
from aiprod_components.media.output.encode import encode_audio
from aiprod_components.tensors import Frames, Latents, PromptEmbeds, Waveform
from aiprod_components.values import InputAudio, LatentGrid, VideoShape

logger = logging.getLogger(__name__)

MAX_CLIPS_DECODED_AHEAD = 4  # limits the RAM of clips that wait for the encoder; 121 frames of 1280x704 take 330 MB

ProgressCallback = Callable[[int], None]  # a progress callback, which gets the number of items that are done


def default_cache() -> Path:
    """Return the user's cache folder for latents and prompt embeddings. It is safe to delete."""
    return Path(os.environ.get("XDG_CACHE_HOME") or "~/.cache").expanduser() / "aiprod" / "training"


def default_inspection_cache() -> Path:
    """Return the folder that caches the results of inspecting clips: each clip's size, length, scene cuts and defects."""
    return default_cache() / "facts"


@dataclass(frozen=True)
class Control:
    """Describes the input of an in-context LoRA, which is a LoRA that learns to follow a second video (the reference)."""

    name: str  # the kind of control signal in the reference, such as edges
    downscale: int = 1  # the reference's width and height are the clip's, divided by this factor


@dataclass(frozen=True)
class Example:
    """Describes a training example: a clip's caption, and the cache files of its encoded tensors."""

    name: str  # the clip's name in messages
    caption: str
    video: VideoShape
    latents: Path
    reference: Path | None = None  # latents of the reference video, for an in-context LoRA
    mask: Path | None = None  # the loss weight of each latent
    reference_video: Path | None = None  # the video file that the reference was made from
    audio: Path | None = None  # normalized audio tokens, if audio is trained
    source: Path | None = None  # the clip's video file
    other_captions: tuple[str, ...] = ()  # alternatives to `caption`, if the clip has several captions
    start: int = 0  # the frame of the clip at which this example begins


class _View(NamedTuple):
    """Describes one way to encode a video file: at which size, and as which control signal (such as edges), if any."""

    path: Path
    digest: str  # hash of the file's content
    shape: VideoShape
    start: int
    control: str | None = None

    def read(self) -> UInt8[Tensor, "1 T H W 3"]:
        with drop_inspection_on_failure(self.digest, default_inspection_cache()):
            pixels = torch.from_numpy(read_film(self.path, self.shape, start=self.start))[None]
        return pixels if self.control is None else CONTROLS[self.control](pixels)


def _views_of(clip: Clip, start: int, control: Control | None) -> tuple[_View, _View | None]:
    """Return the views of a used clip and of its reference, for the span that begins at the frame `start`."""
    row, video = clip.row, clip.bucket
    assert video is not None
    own = _View(row.video, clip.digest, video, start)
    if control is None:
        return own, None
    smaller = VideoShape(video.num_frames, video.height // control.downscale, video.width // control.downscale, video.frame_rate)
    return own, _View(row.reference or row.video, clip.companion_digests.get("reference", clip.digest), smaller, start, control.name)


def read_latents(file: Path, *, name: str) -> Float[Tensor, "1 ..."]:
    """Read what was cached. Raises DamagedCacheError, naming the clip."""
    return read_cache_entry(file, name=name)[LATENTS_KEY]


def read_conditioning(file: Path) -> dict[str, Tensor]:
    """Read what was cached of a clip beside its latents."""
    with safe_open(file, "pt") as tensors:
        return {name: tensors.get_tensor(name) for name in tensors.keys() if name != LATENTS_KEY}  # noqa: SIM118


@dataclass(frozen=True)
class StageCodec:
    """Implements `Codec` with AIPROD's own stage calls."""

    stages: LocalStages

    def encode_clip(self, pixels: UInt8[Tensor, "1 T H W 3"], video: VideoShape) -> dict[str, Tensor]:
        return {LATENTS_KEY: self.stages["vae_encoder"].run(EncodeFrames(Frames(pixels, video.frame_rate), video), NoProgress()).video}

    def encode_prompt(self, text: str) -> PromptEmbeds:
        return self.stages["text_encoder"].run(EncodePrompt(text, None), NoProgress())

    def for_decoder(self, latents: Float[Tensor, "1 C T H W"]) -> Latents:
        return Latents(latents)


class Cache:
    """Stores the latents and prompt embeddings of one model family in a folder."""

    def __init__(self, folder: Path, family: Family, *, device: torch.device) -> None:
        self._folder = folder
        self._family = family
        self._device = device
        self._audio_tokens = hooks_of(family).sound

    def _open(self) -> tuple[LocalStages, Codec]:
        """Return stages and a codec that have loaded nothing yet, and free their networks when they are dropped."""
        stages = LocalStages(self._family, device=self._device)
        own = hooks_of(self._family).codec
        return stages, StageCodec(stages) if own is None else own(self._family, self._device)

    def encode_clips(self, clips: Sequence[Clip], *, control: Control | None = None, watch: ProgressCallback) -> list[Example]:
        """Encode what is not there yet, and return an example for each span. Raises InvalidRequestError naming a clip that overflows."""
        examples = list[Example]()
        stages, codec = self._open()
        spans = ((clip, start) for clip in clips if clip.bucket is not None for start in clip.starts)
        clips_done = 0
        threads = min(torch.get_num_threads(), MAX_CLIPS_DECODED_AHEAD)
        with prefetching(partial(self._read_missing, control=control), spans, threads=threads) as coming:
            for (clip, start), missing in coming:
                for view, pixels in missing.result().items():
                    self._encode(view, pixels, codec, name=clip.row.name)
                examples.append(self._example(clip, start, control, stages))
                clips_done += start == clip.starts[-1]
                watch(clips_done)
        return examples

    def _read_missing(self, span: tuple[Clip, int], *, control: Control | None) -> dict[_View, Tensor]:
        return {view: view.read() for view in _views_of(*span, control) if view is not None and not is_cached(self._latents(view))}

    def _encode(self, view: _View, pixels: Tensor, codec: Codec, *, name: str) -> None:
        encoded = codec.encode_clip(pixels, view.shape)
        if not are_finite(encoded):
            raise InvalidRequestError(f"the latents of {name} are not finite; leave the clip out", field="data")
        save_atomically({key: tensor.contiguous() for key, tensor in encoded.items()}, self._latents(view))

    def _example(self, clip: Clip, start: int, control: Control | None, stages: LocalStages) -> Example:
        """Encode a span's mask and audio, and name all its files."""
        row = clip.row
        own, followed = _views_of(clip, start, control)
        reference, follows = (None, None) if followed is None else (self._latents(followed), followed.path)
        mask = None if row.mask is None else self._mask(row.mask, clip.companion_digests["mask"], own.shape, start)
        audio = self._audio(clip, own.shape, start, stages) if clip.with_audio else None
        return Example(
            row.name, row.caption, own.shape, self._latents(own), reference, mask, follows, audio, row.video, row.other_captions, start
        )

    def _latents(self, view: _View) -> Path:
        return self._file("latents", [view.digest, asdict(view.shape), view.control, self._fingerprints["vae_encoder"]], start=view.start)

    def _audio(self, clip: Clip, video: VideoShape, start: int, stages: LocalStages) -> Path:
        """Cache the audio of the clip's span as the denoiser sees it."""
        file = self._file("sound", [clip.digest, video.num_frames, video.frame_rate, self._fingerprints["audio_encoder"]], start=start)
        if not is_cached(file):
            assert self._audio_tokens is not None
            # The stage gets the span alone, since the clip may be longer and larger than an upload.
            samples = torch.from_numpy(read_film_audio(clip.row.video, seconds=clip.seconds, start=start / video.frame_rate))
            span = InputAudio(encode_audio(Waveform(samples[None], SAMPLE_RATE), container="wav"))
            latents = stages["audio_encoder"].run(EncodeAudio(span, 0.0, video), NoProgress()).audio
            tokens = self._audio_tokens.of_latents(self._family, latents)
            if not tokens.isfinite().all():
                raise InvalidRequestError(f"the audio latents of {clip.row.name} are not finite; leave the clip out", field="data")
            save_atomically({LATENTS_KEY: tokens.contiguous()}, file)
        return file

    def _mask(self, path: Path, digest: str, video: VideoShape, start: int) -> Path:
        """Cache each latent's loss weight: the fraction of its pixels that the mask selects."""
        file = self._file("mask", [digest, asdict(video), asdict(self._family.grid), self._fingerprints["vae_encoder"]], start=start)
        if not is_cached(file):
            mask = read_film_mask(path, replace(video, num_frames=start + video.num_frames))
            for warning in mask.warnings:
                logger.warning("the mask %s", warning)
            light = torch.stack([torch.from_numpy(frame) for frame in mask.frames[start:]])[None].float() / 255
            save_atomically({"weights": latent_means(light, grid=self._family.grid)}, file)
        return file

    def encode_texts(self, texts: Iterable[str], *, watch: ProgressCallback) -> dict[str, Path]:
        """Encode prompts that are not there yet, and return the file of each."""
        _, codec = self._open()
        files = {text: self._file("prompts", [text, self._fingerprints["text_encoder"]]) for text in texts}
        for done, (text, file) in enumerate(files.items(), 1):
            if not is_cached(file):
                embeds = codec.encode_prompt(text)
                save_atomically({name: part.contiguous() for name, part in vars(embeds).items() if part is not None}, file)
            watch(done)
        return files

    def decode(self, examples: Sequence[Example], folder: Path, *, watch: ProgressCallback) -> None:
        """Write cached clips as videos, as the model will know them."""
        stages, codec = self._open()
        folder.mkdir(parents=True, exist_ok=True)
        for done, example in enumerate(examples, 1):
            latents = codec.for_decoder(read_latents(example.latents, name=example.name))
            audio = None
            if example.audio is not None and self._audio_tokens is not None:
                tokens = read_latents(example.audio, name=f"the audio of {example.name}")
                latents = Latents(latents.video, self._audio_tokens.to_latents(self._family, tokens))
                audio = stages["audio_decoder"].run(DecodeAudio((latents,), example.video), NoProgress())
            video = stages["vae_decoder"].run(DecodeVideo((latents,), example.video, sound=audio), NoProgress())
            write_file(file := safe_output_path(folder / f"{done:04}-{Path(example.name).stem}.mp4"), video.data)
            mark_as_output([file], folder)
            watch(done)

    def _file(self, kind: str, content: Any, *, start: int = 0) -> Path:
        content = [content, start] if start else content
        return self._folder / kind / f"{hashlib.sha256(json.dumps(content).encode()).hexdigest()[:32]}.safetensors"

    @cached_property
    def _fingerprints(self) -> Mapping[str, str]:
        """What the results of each encoder depend on: its weights, its options, and the code."""
        return {stage: _fingerprint(self._family, stage) for stage in ("vae_encoder", "audio_encoder", "text_encoder")}


def read_embeds(file: Path) -> PromptEmbeds:
    """Read an encoded prompt."""
    return PromptEmbeds(**read_cache_entry(file, name="a caption"))


def latent_means(values: Float[Tensor, "1 T H W"], *, grid: LatentGrid) -> Float[Tensor, "1 1 t h w"]:
    """Average over the pixels and frames of each latent; the first latent frame holds one frame."""
    small = torch.nn.functional.avg_pool2d(values, grid.space)
    first = small[:, :1]
    rest = small[:, 1:]
    return torch.cat([first, rest.unflatten(1, (-1, grid.time)).mean(dim=2)], dim=1)[:, None].contiguous()


def _fingerprint(family: Family, stage: str) -> str:
    weights = list[tuple[str, Path]]()
    named = dict[str, str]()
    for network in family.networks_of(stage):
        if (name := family.hub_of(network)) is not None:  # its files may not be here yet
            named[network] = str(name)
        elif (folder := family.folder_of(network)) is not None:
            weights += files_in(network, folder, f"{network}.safetensors", f"{network}.json")
            weights += files_below(network, folder / network if is_dir(folder / network) else None, ".safetensors", ".json")
            if stage == "text_encoder":
                weights += files_in("tokenizer", folder, "tokenizer/*")
    tables = {"family": family.name, "stage": stage, "options": asdict(family.options), "given": sorted(family.required_fields), **named}
    return fingerprint_of(tables, weights)
