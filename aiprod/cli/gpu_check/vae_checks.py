"""Check and time the optimizations of Wan's VAE, by running one stage with each optimization and without it."""

from collections.abc import Callable, Mapping
from dataclasses import dataclass
from functools import partial
from importlib import import_module
from pathlib import Path
from typing import Any

import torch
from torch import Tensor

from aiprod.cli.gpu_check.small_models import PIPELINES
from aiprod_components.architectures import make_family
from aiprod_components.calls import DecodeVideo
from aiprod_components.devices.detection import CPU
from aiprod_components.families.base import Family
from aiprod_components.local import NoProgress
from aiprod_components.media.output.encode import encode_still
from aiprod_components.pipelines import parse_request
from aiprod_components.plan import fill
from aiprod_components.stages import make_stage
from aiprod_components.tensors import TensorTree
from aiprod_components.values import InputImage, VideoShape

StageRun = Callable[[], Tensor]  # runs the stage once, either with the optimization or without it
Size = tuple[int, int, int]  # frames, height, width

LARGE_SIZE: Size = (49, 480, 832)  # the video size that is used on a CUDA GPU
LATENT_CHANNELS = 16
SPATIAL_COMPRESSION = 8  # the VAE's spatial compression: pixels per latent along each side
# The tolerated error, relative to the magnitude of the output. Decoded pixels deviate from mid-grey by 20 to 30 levels
# out of 255. So the error may be at most 0.025 x 30 = 0.75 levels, which is a PSNR of 50 dB.
TOLERANCE = 0.025
# The tolerance for comparing a whole decode with a tiled one. The checks use random weights, with which a pixel depends on
# latents beyond the tiles' overlap. That alone causes an error of about 0.1.
TILING_TOLERANCE = 0.4


def _decode(family: Family, size: Size, device: torch.device) -> StageRun:
    """Return a function that decodes random latents to frames."""
    frames, height, width = size
    shape = (1, LATENT_CHANNELS, 1 + frames // family.grid.time, height // SPATIAL_COMPRESSION, width // SPATIAL_COMPRESSION)
    latents = torch.randn(shape, generator=torch.Generator().manual_seed(0))
    clip: Any = TensorTree.of(([latents], {}))  # the form in which the stages of diffusers' models pass latents
    call = DecodeVideo((clip,), VideoShape(num_frames=frames, height=height, width=width, frame_rate=16.0))
    stage = make_stage(call.stage, family, device=device)
    # Subtracting mid-grey centres the pixels on zero, so that the error is relative to their variation.
    return lambda: torch.cat(list(stage.frames(call, NoProgress())), dim=1) - 127.5


def _encode(family: Family, size: Size, device: torch.device) -> StageRun:
    """Return a function that encodes a random first frame, as image-to-video does."""
    frames, height, width = size
    pixels = torch.randint(256, (height, width, 3), dtype=torch.uint8, generator=torch.Generator().manual_seed(0))
    image = {"picture": InputImage(encode_still(pixels, format="png"))}
    fields = {"prompt": "a ball", "image": image, "num_frames": frames, "height": height, "width": width}
    # The plan's first step encodes the prompt, and its second step encodes the image. Only the second is checked.
    prompt_step, image_step, *_ = parse_request(fields, family=family).plan(family).steps
    embeds = make_stage(prompt_step.call.stage, family, device=CPU).run(prompt_step.call, NoProgress())
    stage = make_stage(image_step.call.stage, family, device=device)

    def encode() -> Tensor:
        call = fill(image_step.call, {prompt_step.name: embeds})
        # The result is an `EncodedImage`. Its second item lists the outputs of the VAE, and there is only one here.
        _, (latents,) = stage.run(call, NoProgress()).open(CPU)
        return latents

    return encode


def _write_model(folder: Path, *, at_full_size: bool) -> Path:
    """Write a small image-to-video Wan, unless it exists. With `at_full_size`, its VAE has the published size of Wan 2.1's."""
    if not folder.exists():
        diffusers = import_module("diffusers")
        torch.manual_seed(0)
        parts = PIPELINES["wan"](1).components
        parts["transformer"] = diffusers.WanTransformer3DModel.from_config(parts["transformer"].config, in_channels=36)
        if at_full_size:
            parts["vae"] = diffusers.AutoencoderKLWan()
        diffusers.WanImageToVideoPipeline(**parts).save_pretrained(part := folder.with_suffix(".part"))
        part.rename(folder)
    return folder


@dataclass(frozen=True)
class VAEOptimization:
    """Describes one optimization to check. `without` is the option that turns it off; `small` is the video size without CUDA."""

    load: Callable[[Family, Size, torch.device], StageRun]
    small: Size
    precision: str = "float32"
    without: tuple[str, Any] = ("reference", True)
    tolerance: float = TOLERANCE

    @property
    def reference(self) -> str:
        option, value = self.without
        return f"{option}: {value}".lower()

    def forms(self, device: torch.device, parent: Path, *, at_full_size: bool) -> tuple[StageRun, StageRun]:
        """Return the work with the saving and without it. Raises ImportError without diffusers."""
        weights = str(_write_model(parent / "wan-vae", at_full_size=at_full_size))
        family = partial(make_family, "wan", weights=weights, precision=self.precision)
        size = LARGE_SIZE if at_full_size else self.small
        return self.load(family(), size, device), self.load(family(**dict([self.without])), size, device)


VAE_OPTIMIZATIONS: Mapping[str, VAEOptimization] = {
    "wan vae decoder": VAEOptimization(_decode, (5, 32, 32)),
    "wan vae decoder in 16 bits": VAEOptimization(_decode, (5, 32, 32), "bfloat16"),
    "wan vae without tiles": VAEOptimization(_decode, (1, 32, 320), "bfloat16", ("tiling", "always"), TILING_TOLERANCE),
    "wan vae empty frames": VAEOptimization(_encode, (17, 32, 32)),
}
