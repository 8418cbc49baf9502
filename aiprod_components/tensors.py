"""Define the tensors that stages exchange: prompt embeddings, latents, audio and optical flow.

Between stages, the tensors are on the CPU. Each stage moves them to its own device.
Types that hold no tensors are in `values.py`, so that a request can be planned without importing torch.
"""

import dataclasses
import json
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import Any, ClassVar

import torch
from jaxtyping import Bool, Float, UInt8
from torch import Tensor


@dataclass(frozen=True)
class PromptEmbeds:
    """An encoded prompt and, with guidance, the negative prompt. Families with audio have separate embeddings for audio.

    S and N are the token counts of the prompt and the negative prompt. E is the width of the embeddings for video, and A
    the width of those for audio.
    """

    embeds: Float[Tensor, "B S E"]
    mask: Bool[Tensor, "B S"]
    negative_embeds: Float[Tensor, "B N E"] | None = None
    negative_mask: Bool[Tensor, "B N"] | None = None
    audio_embeds: Float[Tensor, "B S A"] | None = None
    negative_audio_embeds: Float[Tensor, "B N A"] | None = None

    def to(self, device: torch.device) -> "PromptEmbeds":
        """Move all tensors to a device."""
        parts: dict[str, Tensor | None] = {part.name: getattr(self, part.name) for part in dataclasses.fields(self)}
        return dataclasses.replace(self, **{name: part.to(device) for name, part in parts.items() if part is not None})


@dataclass(frozen=True)
class Latents:
    """Normalized video latents and, in families with audio, unnormalized audio latents.

    `audio` has A channels, L time steps and F frequency bins.
    `noise_state` is the state of stage 1's random generator, for families whose stage 2 continues with that generator.
    `picture` is set if the latents encode an input image, and is a small copy of that image. The check for defects in
    the finished video compares the first frame with this copy.
    `score` is the reward model's score of a draft, from 0 to 1.
    """

    video: Float[Tensor, "B C T H W"]
    audio: Float[Tensor, "B A L F"] | None = None
    noise_state: UInt8[Tensor, "N"] | None = None
    picture: Float[Tensor, "h w 3"] | None = None
    score: float | None = None


@dataclass(frozen=True)
class AudioLatents:
    """Audio latents without a video."""

    audio: Float[Tensor, "B A L F"]


@dataclass(frozen=True)
class Waveform:
    """Audio samples from -1 to 1."""

    samples: Float[Tensor, "B channels N"]
    sample_rate: int


@dataclass(frozen=True)
class OpticalFlow:
    """The displacement of each pixel from its frame to the next frame, in pixels to the right and pixels down.

    `backward` is the same from the next frame to this one. `hidden` marks the pixels that the next frame does not show.
    """

    forward: Float[Tensor, "B T 2 H W"]
    backward: Float[Tensor, "B T 2 H W"] | None = None
    hidden: Bool[Tensor, "B T H W"] | None = None


@dataclass(frozen=True)
class TensorTree:
    """Tensors in nested lists, tuples and dicts, packed into the one byte tensor `data`.

    `layout` is the structure as JSON, with each tensor's offset in `data`. The stages of diffusers' models send
    prompt embeddings and latents in this form, because each pipeline has a different structure. `picture` is as in
    `Latents`.
    """

    layout: str
    data: UInt8[Tensor, "N"]
    picture: Float[Tensor, "h w 3"] | None = None

    @classmethod
    def of(cls, value: Any, *, picture: Tensor | None = None) -> "TensorTree":
        """Copy the tensors, from any device. Raises TypeError for a value that is neither a tensor nor JSON."""
        parts: list[Tensor] = []
        layout = json.dumps(_pack(value, parts))
        return cls(layout, torch.cat([torch.zeros(0, dtype=torch.uint8), *parts]), picture)

    def open(self, device: torch.device) -> Any:
        """Return the value with its tensors on a device."""
        return _unpack(json.loads(self.layout), self.data, device)


def _pack(value: Any, parts: list[Tensor]) -> Any:
    if isinstance(value, Tensor):
        # Kernels choose their order of summation by the order in memory, so that is kept.
        order = sorted(range(value.ndim), key=value.stride, reverse=True)
        dense = value.detach().permute(order).cpu().contiguous()
        begin = sum(part.numel() for part in parts)
        # A single number counts as contiguous with any stride, and `reshape` would keep that.
        parts.append(dense.as_strided([dense.numel()], [1]).view(torch.uint8))
        padding = -parts[-1].numel() % 8  # a view of another type must begin at a multiple of its size
        parts.append(torch.zeros(padding, dtype=torch.uint8))
        return {"tensor": [str(value.dtype).removeprefix("torch."), list(dense.shape), order, begin]}
    if isinstance(value, Mapping):
        return {"dict": {name: _pack(item, parts) for name, item in value.items()}}
    if isinstance(value, list | tuple):
        return {type(value).__name__: [_pack(item, parts) for item in value]}
    if value is None or isinstance(value, str | int | float):
        return value
    raise TypeError(f"a {type(value).__name__} cannot travel between stages")


def _unpack(layout: Any, data: Tensor, device: torch.device) -> Any:
    if not isinstance(layout, dict):
        return layout
    ((kind, content),) = layout.items()
    if kind == "tensor":
        name, shape, order, begin = content
        dtype = getattr(torch, name)
        size = dtype.itemsize * torch.Size(shape).numel()
        dense = data[begin : begin + size].view(dtype).reshape(shape).to(device, copy=True)
        return dense.permute([order.index(dim) for dim in range(len(order))])
    if kind == "dict":
        return {name: _unpack(item, data, device) for name, item in content.items()}
    items = [_unpack(item, data, device) for item in content]
    return tuple(items) if kind == "tuple" else items


@dataclass(frozen=True)
class DecodedClip:
    """A chunk of a long video: the `pixels` that it adds to the video, and its last frames before they are rounded to bytes."""

    pixels: UInt8[Tensor, "B T H W 3"]
    tail: Float[Tensor, "B 3 t H W"]


@dataclass(frozen=True)
class Tail:
    """The last frames of a video so far, without a watermark. The next chunk begins with them."""

    pixels: UInt8[Tensor, "B t H W 3"]


@dataclass(frozen=True)
class EncodedFile:
    """A file on its way to a later step: a film's segment, or a shot's last frame. As a tensor it fits into the result cache.

    A segment also has the `frames_digest`, the `findings` as JSON, and the `thumbnails` of a `Video`.
    """

    is_read_only: ClassVar[bool] = True
    content: UInt8[Tensor, "N"]
    frames_digest: str = ""
    findings: str = "[]"
    thumbnail: UInt8[Tensor, "T"] | None = None
    sheet: UInt8[Tensor, "S"] | None = None

    @classmethod
    def of(cls, data: bytes, *, frames_digest: str = "", findings: str = "[]", thumbnails: Sequence[bytes] = ()) -> "EncodedFile":
        content, *images = (torch.frombuffer(bytearray(file), dtype=torch.uint8) for file in (data, *thumbnails))
        return cls(content, frames_digest, findings, *images)

    @property
    def data(self) -> bytes:
        return self.content.numpy().tobytes()

    @property
    def thumbnails(self) -> tuple[bytes, bytes]:
        assert self.thumbnail is not None and self.sheet is not None, "a segment has them"
        return self.thumbnail.numpy().tobytes(), self.sheet.numpy().tobytes()


@dataclass(frozen=True)
class Frames:
    """Raw frames. They leave the stage that made them only for a plugin's stage or a film."""

    is_read_only: ClassVar[bool] = True  # stages read them in the object store, where other stages read them too
    pixels: UInt8[Tensor, "B T H W 3"]
    frame_rate: float
