"""Define the dataclasses that describe a model's diffusers pipeline before its weights are loaded."""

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
        """The names of the plugins that supply these classes. If one supplies the pipeline's class, it comes first."""
        libraries = dict.fromkeys(library for library, _ in (self.pipeline, *self.parts.values()))
        return [library.removeprefix(PLUGIN_LIBRARY) for library in libraries if library.startswith(PLUGIN_LIBRARY)]


@dataclass(frozen=True)
class Description:
    """The facts that `inspection.py` reads from a pipeline's class and from the classes of its parts.

    - `networks`: the number of parameters of each part that has weights.
    - `text_encoders`: the networks that can run in a separate stage, `text_encoder`.
    - `decoding`: the method, such as "vae.decode", that can run in the stage `vae_decoder`. With None, the denoiser decodes.
    - `lora_loader`: the name of diffusers' LoRA loader class for this pipeline, or None.
    - `max_tokens`: the max prompt length in tokens, or None if it is unknown.
    """

    signature: Signature
    grid: LatentGrid
    video: VideoShape
    networks: dict[str, int]
    text_encoders: tuple[str, ...]
    decoding: str | None
    lora_loader: str | None
    max_tokens: int | None
