"""Run a request with each stage loaded from a folder that holds only its own weights, and in diffusers' whole pipeline for comparison."""

import hashlib
import io
import os
import shutil
from collections.abc import Mapping
from dataclasses import asdict, dataclass, replace
from functools import cached_property
from inspect import signature
from pathlib import Path
from typing import Any

import diffusers
import numpy as np
import torch
from PIL import Image
from safetensors.torch import load_file, save_file

from aiprod_components.architectures import make_family
from aiprod_components.architectures.diffusers.family import DiffusersFamily
from aiprod_components.local import run_plan
from aiprod_components.pipelines import parse_request
from aiprod_components.stages import make_stage, stages_of
from aiprod_components.values import InputImage
from testbed.references.aligned import align_weights

CPU = torch.device("cpu")
NO_LORAS: Mapping[str, float] = {}
STATISTICS = (
    "latents_mean",
    "latents_std",
    "bn.running_mean",
    "bn.running_var",
    "bn.num_batches_tracked",
)  # of a VAE, which its denoiser knows too


@dataclass(frozen=True)
class Apart:
    """A model whose stages share nothing but the configs of its folder."""

    family: DiffusersFamily
    folder: Path  # for the stages' own

    @cached_property
    def stages(self) -> dict[str, Any]:
        return {stage: make_stage(stage, self._alone(stage), device=CPU) for stage in stages_of(self.family)}

    @cached_property
    def whole(self) -> Any:
        pipeline = diffusers.DiffusionPipeline.from_pretrained(self.family.folder)
        align_weights(*pipeline.components.values())
        pipeline.set_progress_bar_config(disable=True)
        # torch multiplies a strided input in another order if the weight could be trained, as in Mochi's decoder.
        pipeline.vae.requires_grad_(False)
        return pipeline

    def _alone(self, stage: str) -> DiffusersFamily:
        others = [name for name in self.family.parts if self.family.has_weights(name) and name not in self.family.parts_of(stage)]
        folder = shutil.copytree(self.family.folder, self.folder / stage, copy_function=os.link)
        for file in (file for name in others for file in (folder / name).glob("*.safetensors")):
            statistics = {key: value for key, value in load_file(file).items() if key in STATISTICS}
            file.unlink()
            if statistics:
                save_file(statistics, file)
        return replace(self.family, weights=folder)

    def make(self, request: "Request", *, loras: Mapping[str, float] = NO_LORAS) -> str:
        """Return the digest of the frames that the stages make, with these LoRAs and their scales."""
        fields = {name: value for name, value in asdict(request).items() if name not in ("with_picture", *self.family.unsupported_fields)}
        if self.family.own_shift is not None:
            fields["flow_shift"] = self.family.own_shift  # test_published.py compares the defaults
        if request.with_picture:
            fields["image"] = {"picture": InputImage(_png(image_for(request)))}
        if loras:
            fields["loras"] = [{"name": name, "scale": scale} for name, scale in loras.items()]
        return run_plan(parse_request(fields, family=self.family).plan(self.family), stages=self.stages).frames_digest

    def make_whole(self, request: "Request", *, scale: str, more: Mapping[str, float]) -> str:
        """Return the digest of the frames that diffusers' own pipeline makes. `scale` is the argument for the scale of guidance."""
        pipeline = self.whole
        if request.with_picture:
            assert self.family.kind.image_pipeline is not None
            pipeline = getattr(diffusers, self.family.kind.image_pipeline.name).from_pipe(self.whole)
        if hasattr(pipeline, "guider"):
            pipeline.guider = pipeline.guider.new(guidance_scale=request.guidance_scale)
        arguments = {
            **asdict(request),
            scale: request.guidance_scale + self.family.kind.unguided_scale - 1,
            "image": image_for(request),
            **more,
        }
        arguments["generator"] = torch.Generator().manual_seed(request.seed)
        if self.family.kind.image_pipeline is None:
            del arguments["image"]  # FLUX.2 would take it as a reference
        takes = signature(pipeline.__call__).parameters
        made = pipeline(**{name: value for name, value in arguments.items() if name in takes}, output_type="np")[0][0]
        made = made[-request.num_frames :] if made.ndim == 4 else made  # CogVideoX may begin with three frames more
        return hashlib.sha256((made * 255).round().astype("uint8").tobytes()).hexdigest()


@dataclass(frozen=True)
class Request:
    """What both are asked for; a model ignores what it does not know."""

    height: int
    width: int
    num_frames: int
    seed: int
    guidance_scale: float
    num_inference_steps: int
    with_picture: bool = False
    prompt: str = "a red ball"
    negative_prompt: str = "blur"


def image_for(request: Request) -> Image.Image:
    """Return a picture of the video's size, in which no two places look alike."""
    y, x = np.mgrid[: request.height, : request.width]
    return Image.fromarray(np.stack([x * 3 % 256, y * 5 % 256, (x + y) * 2 % 256], axis=-1).astype("uint8"))


def _png(image: Image.Image) -> bytes:
    image.save(file := io.BytesIO(), "PNG")
    return file.getvalue()


def serve_apart(folder: Path, to: Path) -> Apart:
    family = make_family("it", weights=str(folder), precision="float32", reference=True)
    assert isinstance(family, DiffusersFamily)
    return Apart(family, to)
