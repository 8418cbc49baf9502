"""Save the result of a fine-tuning run, which is either a LoRA or all weights of the denoiser.

A LoRA is saved as one file that AIPROD, diffusers and ComfyUI can load. The file is read back and checked before it
gets its final name. So no file is left if the LoRA is not finite, is zero or changes nothing.
"""

import shutil
from collections.abc import Callable, Mapping
from pathlib import Path
from typing import Any

import torch
from torch import Tensor

from aiprod.training.engine.adapters import Adapters
from aiprod.training.engine.ranks import gather_full_tensor, is_rank_zero
from aiprod.training.finetune.recipe import Reference
from aiprod.training.hooks import hooks_of
from aiprod_components.errors import CheckpointError, NumericalError
from aiprod_components.families.base import Family
from aiprod_components.families.stage_weights import with_weights
from aiprod_components.families.training import Expert
from aiprod_components.files.user_files import replacing
from aiprod_components.lora.description import REFERENCE_FACTOR, describe_lora
from aiprod_components.lora.files import Lora, save_lora

TUNED_NETWORK = "denoiser"
PREFIX = "diffusion_model."  # ComfyUI and diffusers expect this prefix in a LoRA's keys
MIN_EFFECT = 1e-4  # min relative change of the network's output; nobody would see a smaller one

Predict = Callable[[], Tensor]


def export_lora(adapters: Adapters, file: Path, *, expert: Expert[Family], reference: Reference | None, predict: Predict) -> None:
    """Write the trained adapters as a LoRA file, and check the file.

    `expert` is the denoiser that was trained; some models, such as Wan 2.2 A14B, have two denoisers.
    `reference` describes the video that conditions an in-context LoRA. It is None for other LoRAs.
    `predict` computes an output of the network. The check requires that the LoRA changes this output.

    Raises NumericalError if the LoRA is not finite or has no effect, and CheckpointError if the file differs from
    what was trained.
    """
    lora = adapters.as_lora(file.stem)
    family = expert.family
    _check_factors(lora)
    # The file may use other names for the layers than the network does.
    renamed = {hooks_of(family).file_name(layer): pair for layer, pair in lora.factors.items()}
    with replacing(file) as temporary:  # renamed to `file` if the block succeeds
        save_lora(Lora(lora.name, renamed), temporary, metadata=_metadata(expert, reference), prefix=PREFIX)
        _check_file(temporary, lora, family=family)
        effect = _measure_effect(family.load_lora(temporary), adapters, predict)
        if effect < MIN_EFFECT:
            raise NumericalError(
                f"the LoRA changes nothing that could be seen (by {effect:.1e}); raise learning_rate or steps", field="learning_rate"
            )


def export_weights(network: Any, folder: Path, *, family: Family) -> Family:
    """Write all weights of a denoiser in the family's file layout, and return a family that loads them.

    Raises NumericalError if a weight is not finite, and CheckpointError if the files do not describe the same
    network.
    """
    weights = {name: gather_full_tensor(weight) for name, weight in network.state_dict().items()}
    if non_finite := next((name for name, weight in weights.items() if not weight.isfinite().all()), None):
        raise NumericalError(f"the weights of {non_finite} are not finite; lower learning_rate, and begin anew", field="learning_rate")
    if not is_rank_zero():  # all ranks take part in gathering, but only rank 0 writes
        return family
    # Weights in `folder` signal that the run has ended. So they are written elsewhere first, and moved when complete.
    staged = folder / ".weights.partial"
    shutil.rmtree(staged, ignore_errors=True)
    staged.mkdir(parents=True)
    hooks_of(family).save(network, weights, staged / family.networks_of(TUNED_NETWORK)[0])
    for part in sorted(staged.iterdir()):
        with replacing(folder / part.name) as partial:
            shutil.move(part, partial)
    staged.rmdir()
    return with_weights(family, TUNED_NETWORK, folder)


def _check_factors(lora: Lora) -> None:
    for module, pair in lora.factors.items():
        if not (pair.up.isfinite().all() and pair.down.isfinite().all()):
            raise NumericalError(f"the factors of {module} are not finite; lower learning_rate, and begin anew", field="learning_rate")
    if not any(pair.up.half().any() for pair in lora.factors.values()):
        raise NumericalError("the LoRA is zero: nothing was learnt; raise learning_rate or steps", field="learning_rate")


def _metadata(expert: Expert[Family], reference: Reference | None) -> Mapping[str, str]:
    own = {"component": TUNED_NETWORK}
    if hooks_of(expert.family).names_family:
        own["family"] = expert.family.lora_family
    if expert.noise is not None:
        own["transformer"] = expert.noise
    if reference is None:
        return own | {"refines": "yes"}  # or stage 2 would draw what is new as something that it knows
    factor = str(reference.downscale)
    return own | {"control": reference.control, "downscale": factor, REFERENCE_FACTOR: factor}


def _check_file(file: Path, lora: Lora, *, family: Family) -> None:
    """Read the file as a server does, and as the other programs do that know the model."""
    described = describe_lora(
        file, family=family.lora_family, weights={TUNED_NETWORK: family.changeable_shapes(TUNED_NETWORK)}, read_layout=family.read_lora
    )
    if described.fault is not None:
        raise CheckpointError(f"{file} was written and does not fit: {described.fault}; this is a bug of the trainer")
    again = family.load_lora(file).factors
    for module, pair in lora.factors.items():
        if module not in again or not torch.allclose(again[module].up.float(), pair.up.cpu().float(), rtol=1e-2, atol=1e-6):
            raise CheckpointError(f"{file} was written, and reads otherwise at {module}; look at the disk, and export it again")
    hooks_of(family).check_lora(family, file)


@torch.no_grad()
def _measure_effect(lora: Lora, adapters: Adapters, predict: Predict) -> float:
    """Return the difference that a LoRA makes, relative to the network's output without it."""
    trained = adapters.as_lora(lora.name)
    adapters.set_lora(lora)
    try:
        changed = predict().float()
        with adapters.switched_off():
            plain = predict().float()
    finally:
        adapters.set_lora(trained)
    return ((changed - plain).norm() / plain.norm().clamp(min=1e-12)).item()
