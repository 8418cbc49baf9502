"""Encode a request's input images and video to latents, exactly as the model's own diffusers pipeline does."""

from collections.abc import Iterable, Sequence
from dataclasses import asdict, dataclass, replace
from typing import Any, cast

import numpy as np
import torch
from einops import rearrange
from jaxtyping import Float, UInt8
from PIL import Image, ImageOps
from torch import Tensor

from aiprod_components.architectures.diffusers.family import DiffusersFamily
from aiprod_components.architectures.diffusers.parts import load_parts
from aiprod_components.architectures.diffusers.pipeline import PartialPipeline
from aiprod_components.architectures.diffusers.vae_tiles import encoding_bytes, spatial_compression_of
from aiprod_components.architectures.diffusers.wan_encoder import WanEncoder
from aiprod_components.architectures.diffusers.wan_layers import WAN_VAE
from aiprod_components.calls import FLOAT32_BYTES, EncodeFirstFrame
from aiprod_components.media.footage import read_footage
from aiprod_components.media.frames import write_normalized
from aiprod_components.media.images import as_image, guess_pixels, read_image, read_whole_image
from aiprod_components.media.mask_meaning import MIN_SELECTED_WEIGHT
from aiprod_components.media.masks import read_mask
from aiprod_components.media.output.technical_check import cells_of
from aiprod_components.stages.base import Progress
from aiprod_components.tensors import Tail, TensorTree
from aiprod_components.values import Footage, InputImage, Video, VideoShape

# Wan VACE is a video editing model. It takes a video, a mask of the pixels to generate, and reference images.
GREY = 128  # the pixel value that VACE reads as "unknown"
WHITE = 255  # the mask value of the pixels that VACE generates
MIN_REFERENCE_SIDE = 16  # in pixels; VACE rounds a reference image's sides down to whole latents, which must not give 0


@dataclass(frozen=True)
class PreparedMedia:
    """A call whose input files have been read.

    `first` and `last` are the images for the video's first and last frame. The other media are only for VACE:
    - `frames` and `masks` are empty, or have one uint8 tensor per video frame. For a still image, one tensor is repeated.
    - `references` are the reference images, preprocessed by the pipeline's video processor.
    """

    call: EncodeFirstFrame
    first: Image.Image | None
    last: Image.Image | None
    frames: Sequence[Tensor] = ()
    masks: Sequence[Tensor] = ()
    references: Sequence[Tensor] = ()


class DiffusersVAEEncoder:
    """The VAE encoder stage: `prepare` reads a call's media on the host, and `run` encodes them on the device."""

    def __init__(self, family: DiffusersFamily, *, device: torch.device) -> None:
        from diffusers.video_processor import VideoProcessor

        def place(network: Any) -> Any:
            """Move a network to the device. Wan's VAE first gets our faster encoder, and drops its unused decoder."""
            # The option `reference` has nothing to do with reference images. It asks for diffusers' unchanged networks.
            if type(network).__name__ == WAN_VAE and not family.options.reference:
                network.wan_encoder = WanEncoder(network)
                network.encode = network.wan_encoder.forward
                del network.decoder
            return network.to(device)

        parts = load_parts(family, "vae_encoder", device=device, place=place)
        self._vae = parts["vae"]
        self._processor = VideoProcessor(vae_scale_factor=spatial_compression_of(self._vae))
        self._wan: WanEncoder | None = getattr(self._vae, "wan_encoder", None)
        # The model's diffusers pipeline, with only the parts that this stage has loaded.
        self._pipeline = PartialPipeline(family, parts, device=device)
        self._family = family
        self._device = device

    def prepared_bytes(self, call: EncodeFirstFrame) -> int:
        """Estimate the RAM that `prepare` takes: RGB frames as uint8, and reference images as FP32."""
        media = [each for each in (call.picture, call.last, call.footage, call.mask) if each is not None]
        frames = sum(call.video.num_frames if isinstance(each, Footage) else 1 for each in media)
        references = FLOAT32_BYTES * sum(map(guess_pixels, call.references))
        return 3 * (frames * call.video.height * call.video.width + references)

    def working_bytes(self, call: EncodeFirstFrame) -> float | None:
        video = replace(call.video, num_frames=1) if self._family.has_token_levels else call.video
        return encoding_bytes(self._vae, video, frames=self._family.grid.shape_of(video)[1])

    def prepare(self, call: EncodeFirstFrame, progress: Progress) -> PreparedMedia:
        beginning = _first_frames(call)
        first = beginning[0] if beginning else None
        last = None if call.last is None else _frame(call.last, call.video)
        if not self._family.always_encodes:
            return PreparedMedia(call, first, last)
        references: list[Tensor] = []
        for image in call.references:
            progress.advance(0, 1)
            references.append(self._processor.preprocess(_reference(image, call.video)))
        frames, masks = _read_for_vace(call, beginning, last, progress)
        return PreparedMedia(call, first, last, frames, masks, references)

    def run(self, call: EncodeFirstFrame | PreparedMedia, progress: Progress) -> TensorTree:
        media = call if isinstance(call, PreparedMedia) else self.prepare(call, progress)
        processed: dict[str, Iterable[Tensor]] = {}
        if self._family.always_encodes:
            given = _placeholders_for_vace(media)
            processed["preprocess_video"] = map(self._send, (media.frames, media.masks))
            processed["preprocess"] = media.references
        else:
            images = {"image": media.first, "last_image": media.last}
            given = {name: each for name, each in images.items() if each is not None}
        if self._wan is not None:
            self._wan.assumed_repeats = _certain_repeats(media.call)
        prompt = cast(TensorTree, media.call.prompt_embeds).open(self._device)
        encoded = self._pipeline.encode_image(media.call.video, prompt, given, processed)
        progress.advance(1, 1)
        seen = None if media.first is None else cells_of(_as_tensor(media.first)[None])[0]
        return TensorTree.of(list(encoded), picture=seen)

    def _send(self, frames: Sequence[Tensor]) -> Float[Tensor, "1 C T H W"]:
        """Make on the device what diffusers' `preprocess_video` makes on the host, in its order in memory."""
        height, width, channels = frames[0].shape
        video = torch.empty(len(frames), channels, height, width, dtype=torch.float32, device=self._device)
        write_normalized((frame[None] for frame in frames), into=rearrange(video, "t c h w -> t h w c"))
        return video[None].transpose(1, 2)


def _certain_repeats(call: EncodeFirstFrame) -> list[bool]:
    """Return for each frame but the first whether it equals the one before, whatever the given images show."""
    is_still = not any(isinstance(each, Footage) for each in (call.footage, call.mask))
    given_frames = call.picture.pixels.shape[1] if isinstance(call.picture, Tail) else int(call.picture is not None)
    changes = {*range(1, given_frames + 1), *(() if call.last is None else (call.video.num_frames - 1,))}
    return [is_still and frame not in changes for frame in range(1, call.video.num_frames)]


def _first_frames(call: EncodeFirstFrame) -> list[Image.Image]:
    """Return the frames that the video begins with: none, an image, or the end of the previous chunk."""
    if isinstance(call.picture, Tail):
        return [Image.fromarray(frame) for frame in call.picture.pixels[0].numpy()]
    return [] if call.picture is None else [_frame(as_image(cast("InputImage | Video", call.picture)), call.video)]


def _read_for_vace(
    call: EncodeFirstFrame, beginning: Sequence[Image.Image], last: Image.Image | None, progress: Progress
) -> tuple[list[Tensor], list[Tensor]]:
    """Return frames and masks. VACE makes what is white in a mask, and keeps what is black, as the given frames."""
    if call.footage is None and not beginning and last is None:
        return [], []
    video = call.video
    masks = _masks(call.mask, video, progress)
    if call.footage is None:
        frames = [torch.full((video.height, video.width, 3), GREY, dtype=torch.uint8)] * video.num_frames
    else:
        frames = list(torch.from_numpy(_frames(call.footage, video, progress, start=call.start)))
        if call.mask is not None and not call.shows_masked:
            # VACE follows what lies under the mask as a control, so it would draw again what is to go.
            for frame, mask in zip(frames, masks, strict=True):
                frame.masked_fill_(mask.bool(), GREY)
    for index, given_frame in (*enumerate(beginning), (-1, last)):
        if given_frame is not None:
            frames[index] = _as_tensor(given_frame)
            masks[index] = torch.zeros_like(masks[index])
    return frames, masks


def _masks(mask: InputImage | Footage | None, video: VideoShape, progress: Progress) -> list[Tensor]:
    """Return each frame's mask in black and white, as VACE's own tools make them. Without a mask, all is white."""
    if mask is None:
        return [torch.full((video.height, video.width, 1), WHITE, dtype=torch.uint8)] * video.num_frames
    field = "mask" if isinstance(mask, InputImage) else "mask_video"
    frames = read_mask(mask, video, field=field, watch=lambda: progress.advance(0, 1)).frames
    for frame in frames:  # in place, since those of a still are one array
        np.multiply(frame >= MIN_SELECTED_WEIGHT, np.uint8(WHITE), out=frame)
    return [torch.from_numpy(frame)[..., None] for frame in frames]


def _placeholders_for_vace(media: PreparedMedia) -> dict[str, Any]:
    """Return VACE's arguments. It asks them only for the video's size and the number of references."""
    blank = [Image.new("L", (media.call.video.width, media.call.video.height))]
    video = blank if media.frames else None
    return {"video": video, "mask": video, "reference_images": blank * len(media.references) or None}


def _as_tensor(image: Image.Image) -> UInt8[Tensor, "H W C"]:
    return torch.from_numpy(np.atleast_3d(np.array(image)))


def _frame(image: InputImage, video: VideoShape) -> Image.Image:
    return Image.fromarray(read_image(image, height=video.height, width=video.width)[0, 0])


def _frames(footage: Footage, video: VideoShape, progress: Progress, *, start: int) -> UInt8[np.ndarray, "T H W 3"]:
    return read_footage(footage, **asdict(video), start=start, holds_last=True, watch=lambda: progress.advance(0, 1))[0]


def _reference(image: InputImage, video: VideoShape) -> Image.Image:
    """Return the whole image, which VACE fits into a white frame. An image that would shrink to nothing there is padded here."""
    whole = Image.fromarray(read_whole_image(image, field="reference_images"))
    scale = min(video.width / whole.width, video.height / whole.height)
    if min(whole.size) * min(scale, 1) >= MIN_REFERENCE_SIDE:
        return whole
    small = whole.resize((max(round(whole.width * scale), 1), max(round(whole.height * scale), 1)))
    return ImageOps.pad(small, (video.width, video.height), color="white")
