"""Start a pretraining run from a finished model (`--weights`), instead of from random weights."""

import shutil
from collections.abc import Collection
from pathlib import Path
from typing import Any

from aiprod.training.pretrain.design import Design, Dimensions
from aiprod.training.pretrain.parts import CAMERA_PARTS, OPTIONAL_CONTROLS, PARTS
from aiprod.training.pretrain.recipe import ModelRecipe
from aiprod.training.pretrain.sizes import SIZES
from aiprod.training.pretrain.text import TEXT_ENCODER_NAME
from aiprod_components.errors import InvalidRequestError
from aiprod_components.families.model_file import TOKENIZER_FILES, ModelFile
from aiprod_components.files.presence import list_matches
from aiprod_components.models.configs import BackboneConfig, VideoVAEConfig, read_config


def fields_of_model(folder: Path) -> dict[str, Any]:
    """Return the fields of the run's recipe (its settings) that the finished model in `folder` determines.

    Raises InvalidRequestError if the folder holds no model that `--new-model` has trained.
    """
    model = ModelFile.read(folder)
    if model is None or not all((folder / f"{name}.safetensors").is_file() for name in ("vae", "denoiser", TEXT_ENCODER_NAME)):
        message = f"--weights {folder} is no model that --new-model has trained; name the --output of such a run"
        raise InvalidRequestError(message, field="weights")
    return {
        "size": model.video.model_dump(),
        "design": _design_of(folder).model_dump(),
        "refinement_sigmas": list(model.refinement_sigmas),
        "patch": _backbone_of(folder).patch,
        "dimensions": Dimensions.of(_backbone_of(folder)).model_dump(),
        "text_encoder": str(folder.absolute()),
    }


def check_fits(recipe: ModelRecipe, folder: Path) -> None:
    """Raise InvalidRequestError unless the model in `folder` has the design and the backbone that the recipe asks for.

    The design is a set of optional changes to the networks (see `Design`). The backbone is the denoiser's transformer.
    """
    if recipe.design != _design_of(folder):
        raise InvalidRequestError(
            f"a run with --weights keeps that model's design ({_design_of(folder)}); leave design out", field="design"
        )
    backbone = _backbone_of(folder)
    if backbone == recipe.preset.backbone:
        return
    # The values of --new-model are the names in SIZES. Suggest the name whose latents are the finished model's.
    size = next((name for name, size in SIZES.items() if size.backbone.latent_channels == backbone.latent_channels), recipe.new_model)
    raise InvalidRequestError(
        f"--weights {folder} has other networks than --new-model {recipe.new_model} with patch {recipe.patch}; name --new-model {size}, "
        "and leave patch and dimensions out",
        field="weights",
    )


def copy_model(folder: Path, weights: Path, *, with_audio: bool, parts: Collection[str] = ()) -> None:
    """Copy the networks that a run trains, and the tokenizer, from the model in `folder` to the run's folder `weights`.

    `parts` names what the run will train. An optional LoRA is copied only if `parts` names it. A LoRA that is not
    trained again would not match the denoiser, which the run changes.
    """
    outdated = {*OPTIONAL_CONTROLS, *CAMERA_PARTS}.difference(parts)
    copied = (part for name, part in PARTS.items() if name not in outdated and (with_audio or not part.is_audio))
    networks = (TEXT_ENCODER_NAME, *(part.network for part in copied))
    patterns = (*TOKENIZER_FILES, *(f"{network}.{ending}" for network in networks for ending in ("safetensors", "json")))
    for file in {file for pattern in patterns for file in list_matches(folder, pattern)}:
        target = weights / file.relative_to(folder)
        target.parent.mkdir(parents=True, exist_ok=True)
        shutil.copyfile(file, target)


def _design_of(folder: Path) -> Design:
    return Design.of(_backbone_of(folder), read_config(VideoVAEConfig, folder / "vae.json"))


def _backbone_of(folder: Path) -> BackboneConfig:
    return read_config(BackboneConfig, folder / "denoiser.json")
