"""Define the interface by which each modular model translates AIPROD's calls into the inputs of its pipeline blocks.

A block is one step of a modular diffusers pipeline. `h3_inputs.py` and `echo_inputs.py` implement the interface.
"""

from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Protocol, runtime_checkable

import numpy as np
import torch
from jaxtyping import Float, UInt8
from PIL.Image import Image
from torch import Tensor

from aiprod_components.calls import Sample

Values = dict[str, Any]  # the inputs or outputs of blocks, under the names that the blocks declare for them


@dataclass(frozen=True)
class DecodedVideo:
    """A decoded reference video, with its stereo audio if it has any."""

    frames: UInt8[np.ndarray, "T H W 3"]
    audio: Float[Tensor, "2 N"] | None


@dataclass(frozen=True)
class DecodedMedia:
    """A request's decoded media.

    - `first_frame` and `last_frame` have the size of the output video.
    - `reference_images` each keep their own size.
    - `videos` and `audios` are the reference videos and audio. `references.py` decides their sizes and lengths.

    The text encoder uses only some frames of a video, and no audio. So when the media are decoded for that stage, the
    unused frames are black and the audio has no samples.
    """

    first_frame: Image | None = None
    last_frame: Image | None = None
    reference_images: tuple[Image, ...] = ()
    videos: tuple[DecodedVideo, ...] = ()
    audios: tuple[Float[Tensor, "2 N"], ...] = ()


@runtime_checkable
class Blocks(Protocol):
    """The blocks that one stage runs. `pipeline` is the diffusers pipeline that holds the networks for these blocks."""

    pipeline: Any

    def run(self, values: Values) -> Values: ...


class Inputs(Protocol):
    """Builds the inputs of one model's blocks from prompts, media and sampling calls."""

    def load_text_parts(self, part: Callable[[str], Path], encoder: Any, *, device: torch.device) -> Values:
        """Load the text encoder's helpers that have no weights, such as its tokenizer. Raises CheckpointError.

        `part` returns the folder of a named part. `encoder` is the text encoder, which computes on `device`.
        """
        ...

    def for_prompt(self, prompt: str) -> Values:
        """Return the inputs for a prompt. Raises InvalidRequestError."""
        ...

    def for_media(self, media: DecodedMedia) -> Values:
        """Return the inputs of both encoders. Their names choose the blocks of the denoiser too."""
        ...

    def prepare_media(self, blocks: Blocks, inputs: Values) -> Values:
        """Return what the preparing blocks make of these inputs. This runs in any thread."""
        return blocks.run(inputs)

    def encode_media(self, blocks: Blocks, values: Values, watch: Callable[[], None]) -> Values:
        """Return what the VAE encoder's blocks make. Long work calls `watch`, which raises when it is cancelled."""
        return blocks.run(values)

    def for_sampling(self, call: Sample, encoded: Values) -> Values:
        """Return what the denoiser's blocks need beside the shape, the generator and the encoders' tensors."""
        ...

    def scale_pixels(self, pixels: Tensor) -> Tensor:
        """Turn pixels from 0 to 1 into those that the VAE encodes."""
        ...
