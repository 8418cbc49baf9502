"""Encode the spans (pieces of clips) of a pretraining run with its VAE, and cache their latents in files.

A span is encoded in several views: at half or full resolution, as a control video, or with a synthetic camera move.
"""

import hashlib
import os
import re
import shutil
from collections.abc import Callable, Mapping, Sequence
from dataclasses import replace
from functools import cached_property
from pathlib import Path
from typing import Any, NamedTuple

import torch
from einops import rearrange
from jaxtyping import Float
from safetensors import safe_open
from torch import Tensor

from aiprod.training.data.entries import are_finite, is_cached, read_cache_entry, save_atomically
from aiprod.training.data.prefetcher import prefetching
from aiprod.training.engine.ranks import is_rank_zero
from aiprod.training.pretrain.camera_moves import CameraMotion, camera_motion, simulate_move
from aiprod.training.pretrain.curriculum import Difficulty, measure_difficulty
from aiprod.training.pretrain.footage import Span
from aiprod.training.pretrain.parts import CAMERA_PARTS
from aiprod.training.pretrain.pixels import FrameReader, Frames, half_resolution
from aiprod.training.pretrain.recipe import ESTIMATORS
from aiprod_components.architectures import make_family
from aiprod_components.errors import InvalidRequestError
from aiprod_components.families.base import FLOW_STAGE, Family
from aiprod_components.families.fingerprint import files_below
from aiprod_components.families.model_file import FAMILY
from aiprod_components.files.digests import digest_of_file
from aiprod_components.files.presence import is_dir
from aiprod_components.hub.repositories import fetch_folder
from aiprod_components.local import NoProgress
from aiprod_components.media.controls import CONTROLS
from aiprod_components.media.flow_images import draw_flow
from aiprod_components.media.frames import resized, to_unit
from aiprod_components.models.aiprod_v2.video_vae import VideoVAE, VideoVAEConfig
from aiprod_components.models.checkpoint import load_model
from aiprod_components.models.tiling import decode_stream, encode_stream, fit_tiling
from aiprod_components.stages import make_stage
from aiprod_components.stages.reference import PreparedFrames, apply_estimators
from aiprod_components.values import VideoShape

HALF_VIEW = "half"  # the view at half resolution, for stage 1
FULL_VIEW = "full"  # the view at full resolution
CAMERA_MOTION_VIEW = "camera motion"  # a view that stores only the camera's measured motion, and no latents
FLOW_STRIDE = 4  # the camera's motion is measured by optical flow, between frames that are this many frames apart
KEYFRAMES = 4  # frames per span that are also encoded as still images
MEASURED_LATENT_FRAMES = 3  # number of a span's first latent frames that are decoded again, to measure the VAE's error


class Encoded(NamedTuple):
    """Holds a span's latents in one view."""

    latents: Float[Tensor, "C T H W"]
    stills: Float[Tensor, "K C 1 H W"] | None = None  # the span's K keyframes (see KEYFRAMES), each encoded as an image
    # Three numbers that describe the span. In HALF_VIEW, they say how hard the span is to learn (`Difficulty`).
    # In CAMERA_MOTION_VIEW, they say how far the image moves (`CameraMotion`).
    measures: Float[Tensor, " 3"] | None = None


def keyframe_numbers(num_frames: int) -> list[int]:
    """Return the frames that are encoded as still images: evenly spaced, up to the last."""
    return sorted({round((num_frames - 1) * number / KEYFRAMES) for number in range(1, KEYFRAMES + 1)} - {0})


def encode(vae: VideoVAE, frames: Frames, *, device: torch.device) -> Float[Tensor, "1 C T H W"]:
    """Encode frames in chunks and tiles, as the serving stage does."""
    tiling = fit_tiling(frames.shape[1] // 16, frames.shape[2] // 16)  # the latents' size: the VAE divides each side by 16

    def load(chunk: Tensor) -> Tensor:
        """Move a chunk to the device, and convert its bytes to floats in [0, 1]. `to_unit` swaps the axes back."""
        return to_unit(rearrange(chunk, "b c t h w -> b t h w c").to(device))

    return torch.cat(list(encode_stream(vae, rearrange(frames, "t h w c -> 1 c t h w"), tiling=tiling, load=load)), dim=2)


def decode(vae: VideoVAE, latents: Float[Tensor, "1 C T H W"]) -> Float[Tensor, "1 3 t h w"]:
    """Decode in chunks and tiles, into RAM."""
    tiling = fit_tiling(latents.shape[3], latents.shape[4])
    return torch.cat([chunk.cpu() for chunk in decode_stream(vae, latents, tiling=tiling)], dim=2)


def frames_for_view(view: str, frames: Frames) -> Frames:
    """Return a span's frames as prepared for a view on the CPU. Optical flow, depth and pose are computed later, on the device.

    Optical flow needs sides of at least 128 pixels, so small frames are not halved for it.
    """
    if view == CAMERA_MOTION_VIEW:
        return frames_for_view("flow", frames[::FLOW_STRIDE])
    if view in CAMERA_PARTS:
        return simulate_move(frames, CAMERA_PARTS[view])
    if view == FULL_VIEW or (view == "flow" and min(frames.shape[1:3]) < 256):
        return frames
    if view in (HALF_VIEW, "flow", *ESTIMATORS):
        return half_resolution(frames)
    return CONTROLS[view](half_resolution(frames)[None])[0]


class LatentStore:
    """Caches the latents of the VAE in `weights`. A view is `HALF_VIEW`, `FULL_VIEW`, or the name of a control's or a camera's part.

    Those last views have half resolution. The cache's key is the file `encoder`, which has the same encoder as that VAE, and the
    name of a view's model in `estimators`.
    """

    def __init__(
        self,
        folder: Path,
        reader: FrameReader,
        *,
        weights: Path,
        encoder: Path,
        device: torch.device,
        estimators: Mapping[str, str] | None = None,
    ) -> None:
        self._estimators = estimators or {}
        self._keys = {view: _key_of(estimator) for view, estimator in self._estimators.items()}
        self._folder = folder / digest_of_file(encoder)[:16]
        self._reader = reader
        self._weights = weights
        self._device = device
        for other in folder.glob("*") if is_rank_zero() else ():
            if other.is_dir() and other != self._folder and re.fullmatch(r"[0-9a-f]{16}", other.name):  # of a VAE that was trained again
                shutil.rmtree(other)

    def read(self, view: str, span: Span) -> Encoded:
        tensors = read_cache_entry(self._file(view, span), name=span.file.name)
        return Encoded(**{name: tensor.float() for name, tensor in tensors.items()})

    def measures(self, span: Span) -> Difficulty:
        with safe_open(self._file(HALF_VIEW, span), "pt") as file:
            return Difficulty(*file.get_tensor("measures").tolist())

    def camera_motion(self, span: Span) -> CameraMotion:
        return CameraMotion(*read_cache_entry(self._file(CAMERA_MOTION_VIEW, span), name=span.file.name)["measures"].tolist())

    def missing(self, view: str, spans: Sequence[Span]) -> list[Span]:
        return [span for span in spans if not is_cached(self._file(view, span))]

    @torch.no_grad()
    def add(self, view: str, spans: Sequence[Span], *, watch: Callable[[int], None]) -> None:
        """Encode spans. Raises InvalidRequestError naming a clip whose latents are not finite."""
        encoder = _Encoder(self._weights, self._device, self._estimators.get(view))
        with prefetching(lambda span: frames_for_view(view, self._reader.frames(span)), spans, threads=self._reader.threads) as coming:
            for done, (span, frames) in enumerate(coming, 1):
                self._save(encoder.encode(view, frames.result(), video=span.video), view, span)
                watch(done)

    def _save(self, encoded: Encoded, view: str, span: Span) -> None:
        tensors = {name: tensor.half().contiguous().cpu() for name, tensor in encoded._asdict().items() if tensor is not None}
        if not are_finite(tensors):
            way_out = "take that clip away, or add --part vae --anew and a lower vae.learning_rate"
            raise InvalidRequestError(f"the latents of {span.file} are not finite; {way_out}", field="data")
        save_atomically(tensors, self._file(view, span))

    def _file(self, view: str, span: Span) -> Path:
        if view in self._estimators:
            view = f"{view}-{self._keys[view]}"
        return self._folder / view / span.digest[:2] / f"{span.name}.safetensors"


def _key_of(estimator: str) -> str:
    """Name an estimator's results by its name, and by the weights of one that is a folder."""
    files = files_below("", Path(estimator) if is_dir(Path(estimator)) else None, ".safetensors", ".bin", ".json")
    return hashlib.sha256(os.fsencode("".join([estimator, *(digest_of_file(file) for _, file in sorted(files))]))).hexdigest()[:16]


class _Encoder:
    def __init__(self, weights: Path, device: torch.device, estimator: str | None) -> None:
        self._weights = weights
        self._estimator = estimator
        self._device = device
        self._vae = load_model(VideoVAE, VideoVAEConfig, weights / "vae").to(device)

    def encode(self, view: str, frames: Frames, *, video: VideoShape) -> Encoded:
        """Encode what `frames_for_view` has made of a span of this shape."""
        if view == CAMERA_MOTION_VIEW:
            flow = self._flow_stage.flow_of(frames[None], both_ways=False, progress=NoProgress())
            return Encoded(torch.empty(0), measures=torch.tensor(camera_motion(flow.forward[0])))
        if view in ESTIMATORS:
            frames = apply_estimators(PreparedFrames(frames[None], (view,)), NoProgress(), family=self._estimating, device=self._device)[0]
        if view == "flow":
            frames = CONTROLS[view](self._motion(frames, video)[None])[0]
        latents = self._latents(frames)
        if view in (*CONTROLS, *ESTIMATORS):
            return Encoded(latents[0])
        stills = [self._latents(frames[number : number + 1]) for number in keyframe_numbers(len(frames))]
        measures = (
            None
            if view != HALF_VIEW
            else torch.tensor(measure_difficulty(frames, decode(self._vae, latents[:, :, :MEASURED_LATENT_FRAMES]).to(self._device)))
        )
        return Encoded(latents[0], torch.cat(stills) if stills else None, measures)

    def _latents(self, frames: Frames) -> Tensor:
        return encode(self._vae, frames, device=self._device)

    def _motion(self, frames: Frames, video: VideoShape) -> Frames:
        """Draw the optical flow as pipeline `ic_lora` does. The last frame repeats the one before."""
        flow = self._flow_stage.flow_of(frames[None], both_ways=False, progress=NoProgress())
        images = draw_flow(flow.forward.to(self._device), frame_rate=video.frame_rate)[0].cpu()
        return resized(torch.cat([images, images[-1:]]), height=video.height // 2, width=video.width // 2)

    @cached_property
    def _estimating(self) -> Family:
        """The family as it is served with this estimator."""
        folder = fetch_folder(str(self._estimator))
        return replace(make_family(FAMILY, weights=str(self._weights)), depth_estimator=folder, pose_estimator=folder)

    @cached_property
    def _flow_stage(self) -> Any:
        return make_stage(FLOW_STAGE, make_family(FAMILY, weights=str(self._weights)), device=self._device)
