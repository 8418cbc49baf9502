"""What a model adds to its row: the translation of our calls into the inputs of its blocks."""

from dataclasses import dataclass
from pathlib import Path
from typing import Any, Protocol

from PIL.Image import Image
from torch import Tensor

from aiprod_components.calls import Sample

Values = dict[str, Any]  # by the names that blocks declare


@dataclass(frozen=True)
class ReadPictures:
    """A request's pictures. The frames have the video's size, and the references their own."""

    first: Image | None = None
    last: Image | None = None
    references: tuple[Image, ...] = ()


class Inputs(Protocol):
    def load_text_parts(self, folder: Path) -> Values:
        """Load the text encoder's parts that have no weights. Raises CheckpointError."""
        ...

    def of_prompt(self, prompt: str) -> Values:
        """Return the inputs for a prompt. Raises InvalidRequestError."""
        ...

    def of_pictures(self, pictures: ReadPictures) -> Values:
        """Return the inputs of both encoders. Their names choose the blocks of the denoiser too."""
        ...

    def of_sampling(self, call: Sample, encoded: Values) -> Values:
        """Return what the denoiser's blocks need beside the shape, the generator and the encoders' tensors."""
        ...

    def scale_pixels(self, pixels: Tensor) -> Tensor:
        """Turn pixels from 0 to 1 into those that the VAE encodes."""
        ...
