"""Define the calls of a model on the generic path, which runs a diffusers pipeline as it is."""

from dataclasses import dataclass
from typing import TYPE_CHECKING, Any, ClassVar

from aiprod_components.calls.costs import latent_work
from aiprod_components.calls.prompts import EncodePrompt
from aiprod_components.calls.sampling import LoraUse
from aiprod_components.plan import Call, Input, Work
from aiprod_components.values import Footage, InputImage, LatentGrid, Video, VideoShape

if TYPE_CHECKING:  # so that planning does not load torch
    from aiprod_components.tensors import TensorTree


@dataclass(frozen=True)
class MediaArgument:
    """An image or a video for the pipeline's parameter `name`. It is resized to `shape`, but a tuple of images is not resized."""

    name: str
    source: InputImage | Input[Video] | Footage | tuple[InputImage, ...]
    shape: VideoShape


@dataclass(frozen=True)
class PipelineArguments:
    """The arguments of the pipeline's `__call__`, without the seed. `settings` is JSON, with all but the prompt and the media."""

    prompt: Input[str]
    settings: str
    media: tuple[MediaArgument, ...] = ()


@dataclass(frozen=True)
class EncodePipelinePrompt(Call["TensorTree"]):
    """Run the pipeline until its `encode_prompt` returns, and return that result."""

    stage: ClassVar[str] = "text_encoder"
    arguments: PipelineArguments

    def work(self, grid: LatentGrid) -> Work:
        return EncodePrompt(self.arguments.prompt, None).work(grid)


@dataclass(frozen=True)
class CallPipeline(Call[Any]):
    """Run the pipeline. With `decodes`, return its frames. Otherwise stop before decoding, and return the decoder's inputs.

    `video` is the requested shape, and `passes` estimates the forward passes of the denoising network.
    `encoded` is the result of `EncodePipelinePrompt`, if the text encoder runs as a separate stage.
    """

    stage: ClassVar[str] = "denoiser"
    arguments: PipelineArguments
    video: VideoShape
    seed: int
    passes: int
    decodes: bool
    encoded: Input["TensorTree"] | None = None
    loras: tuple[LoraUse, ...] = ()

    def work(self, grid: LatentGrid) -> Work:
        work = latent_work(grid, self.video, network_calls=self.passes)
        return Work(work.network_calls, work.tokens, 3 * self.video.pixels) if self.decodes else work
