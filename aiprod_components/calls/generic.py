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
    """An upload for the pipeline's parameter `name`, and the shape at which it is read. A tuple of images is read as it is."""

    name: str
    source: InputImage | Input[Video] | Footage | tuple[InputImage, ...]
    shape: VideoShape


@dataclass(frozen=True)
class PipelineArguments:
    """What a request gives to the pipeline's `__call__`, except for the seed. `settings` has the other arguments, as JSON."""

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
    """Run the pipeline. With `decodes` the result is its frames, and otherwise the arguments with which it would decode them.

    `video` is the shape that it is asked for, and `passes` estimates its passes through the denoising network.
    `encoded` is the result of its `encode_prompt`, if another stage has the text encoder.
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
