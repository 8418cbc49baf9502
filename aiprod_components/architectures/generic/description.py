"""Define what is known of a folder's pipeline before it is loaded, as plain data."""

from dataclasses import dataclass
from typing import Any

from aiprod_components.architectures.hf.plugin_classes import PLUGIN_LIBRARY
from aiprod_components.families.signature import Signature
from aiprod_components.values import LatentGrid, VideoShape

ClassName = tuple[str, str]  # library and class
DENOISING_PARTS = ("transformer", "unet")  # the name prefixes of the networks that denoise


@dataclass(frozen=True)
class Index:
    """What a folder's model_index.json names: the pipeline's class, the class of each part, and its other constructor arguments."""

    pipeline: ClassName
    parts: dict[str, ClassName]
    settings: dict[str, Any]

    @property
    def plugins(self) -> list[str]:
        """The plugins whose classes it names, the pipeline's first."""
        libraries = dict.fromkeys(library for library, _ in (self.pipeline, *self.parts.values()))
        return [library.removeprefix(PLUGIN_LIBRARY) for library in libraries if library.startswith(PLUGIN_LIBRARY)]


@dataclass(frozen=True)
class Description:
    """What the classes of a pipeline and of its parts say about it.

    - `networks`: the number of parameters of each part that has weights.
    - `text_encoders`: the networks that the stage `text_encoder` can take over.
    - `decoding`: the method that the stage `vae_decoder` can take over, or None.
    - `lora_loader`: the name of diffusers' class that reads its LoRAs, or None.
    - `max_tokens`: how many tokens of a prompt it reads, or None if it does not say.
    """

    signature: Signature
    grid: LatentGrid
    video: VideoShape
    networks: dict[str, int]
    text_encoders: tuple[str, ...]
    decoding: str | None
    lora_loader: str | None
    max_tokens: int | None
