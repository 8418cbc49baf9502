"""Sample latents with the loop, the schedule and the guidance of a model's own pipeline."""

from collections.abc import Callable
from contextlib import ExitStack
from functools import partial
from typing import Any, cast

import torch
from jaxtyping import UInt8
from torch import Tensor

from aiprod_components.architectures.diffusers.family import DiffusersFamily
from aiprod_components.architectures.diffusers.parts import load_part, load_parts
from aiprod_components.architectures.diffusers.pipeline import EncodedPicture, PartialPipeline
from aiprod_components.architectures.hf.placement import place_transformer
from aiprod_components.architectures.hf.preview import ColourMap, as_grid, expected, fit_colours
from aiprod_components.calls import Sample
from aiprod_components.errors import CheckpointError, NumericalError
from aiprod_components.models.lora_fuser import LoraFuser
from aiprod_components.stages.base import Preview, Progress
from aiprod_components.stages.stage_loras import StageLoras
from aiprod_components.tensors import TensorTree


class DiffusersDenoiser:
    def __init__(self, family: DiffusersFamily, *, device: torch.device) -> None:
        self._colours = _colours_of(family)
        parts = load_parts(family, "denoiser", device=device)
        transformers = family.networks_of("denoiser")
        for name in transformers:
            place_transformer(parts[name], family.options, device=device)
        self._loras = {name: StageLoras(family, LoraFuser(parts[name], device=device, dtype=family.options.dtype)) for name in transformers}
        self._pipeline = PartialPipeline(family, parts, device=device)
        self._family, self._device = family, device

    def run(self, call: Sample, progress: Progress) -> TensorTree:
        return self.run_watched(call, progress, watch=lambda preview: None)

    def run_watched(self, call: Sample, progress: Progress, *, watch: Callable[[Preview], None]) -> TensorTree:
        """Return what the VAE decodes. Raises NumericalError when numbers overflowed, which would show as a black video."""
        done = 0

        def after_step(scheduler: Any, before: Tensor, after: Tensor) -> None:
            nonlocal done
            done += 1
            watch(partial(self._preview, call, scheduler, before, after, done=done))
            progress.advance(done, len(scheduler.timesteps))

        prompt, first_frame = cast(TensorTree, call.prompt_embeds).open(self._device), cast(TensorTree | None, call.first_frame)
        picture = None if first_frame is None else EncodedPicture(*first_frame.open(self._device))
        with ExitStack() as changed:
            for name, loras in self._loras.items():
                changed.enter_context(loras.beside([[use for use in call.loras if self._family.lora_changes(use.name, name)]]))
            latents = self._pipeline.sample(call, prompt, picture, watch=after_step)
        if not latents[0][0].isfinite().all():
            raise NumericalError("the latents are not finite after the last step; lower guidance_scale or the scales of loras")
        return TensorTree.of(latents)

    def _preview(self, call: Sample, scheduler: Any, before: Tensor, after: Tensor, *, done: int) -> UInt8[Tensor, "T h w 3"] | None:
        if self._colours is None:
            return None
        _, *shape = self._family.grid.shape_of(call.video)
        latents = expected(scheduler, before, after, done=done)
        order, channels = self._family.kind.latents, self._colours.channels
        grid = as_grid(latents, order=order, channels=channels, shape=(shape[0], shape[1], shape[2]))
        return self._colours.frames(grid[:, :, call.references :])


def _colours_of(family: DiffusersFamily) -> ColourMap | None:
    """Fit colours to the family's VAE, which is dropped again. Where its weights are not there, there are no previews."""
    try:
        vae = load_part(family, "vae").float()
    except CheckpointError:
        return None
    # An outline has no colours, and FLUX.2 normalizes each place of a token by itself.
    return None if vae.device.type == "meta" or hasattr(vae, "bn") else fit_colours(vae)
