"""Define the calls for models that pass a request's images to both their text encoder and their VAE."""

from dataclasses import dataclass
from typing import TYPE_CHECKING, ClassVar

from aiprod_components.calls.costs import EMBEDDING_BYTES_PER_TOKEN, FLOAT32_BYTES, VAE_TOKEN_COST
from aiprod_components.calls.prompts import EncodePrompt
from aiprod_components.plan import Call, Input, Work
from aiprod_components.values import Footage, InputAudio, InputImage, LatentGrid, Video, VideoShape

if TYPE_CHECKING:  # so that planning does not load torch
    from aiprod_components.tensors import Latents, Tail


@dataclass(frozen=True)
class Images:
    """The input media of a request: the first and the last frame, and reference images, videos and audio.

    The class's name says only "images", but cannot change: it is hashed into the identities of results.
    """

    video: VideoShape  # the shape of the video to generate
    first: InputImage | Input[Video] | Input["Tail"] | None = None  # an uploaded image, or the result of an earlier step
    last: InputImage | None = None
    references: tuple[InputImage, ...] = ()
    videos: tuple[Footage, ...] | None = None
    sounds: tuple[InputAudio, ...] | None = None

    @property
    def frame_count(self) -> int:
        """The number of given frames: one for `first` and one for `last`, so 0, 1 or 2."""
        return sum(frame is not None for frame in (self.first, self.last))


@dataclass(frozen=True)
class EncodePromptWithImages(EncodePrompt):
    """Encode a prompt together with images. `tokens` estimates how many tokens the images add."""

    pictures: Images
    tokens: int

    def work(self, grid: LatentGrid) -> Work:
        tokens = super().work(grid).tokens + self.tokens
        network_calls = 1
        output_bytes = tokens * EMBEDDING_BYTES_PER_TOKEN
        return Work(network_calls, tokens, output_bytes)


@dataclass(frozen=True)
class EncodeImages(Call["Latents"]):
    """Encode each image, video and audio clip separately. `tokens` estimates their total number of tokens."""

    stage: ClassVar[str] = "vae_encoder"
    token_cost: ClassVar[float] = VAE_TOKEN_COST
    pictures: Images
    tokens: int

    def work(self, grid: LatentGrid) -> Work:
        network_calls = 1
        output_bytes = self.tokens * grid.channels * FLOAT32_BYTES
        return Work(network_calls, self.tokens, output_bytes)
