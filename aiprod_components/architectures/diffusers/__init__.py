"""Declare the `diffusers` architecture, which serves Wan and the other standard pipelines of diffusers that we have tuned.

Each stage calls diffusers' own pipeline, but runs only the part that belongs to that stage, such as encoding the prompt.
Start at `pipeline.py`, which explains how. `kinds.py` has a row for each supported model.
"""

from functools import partial
from typing import Any

from aiprod_components.architectures.diffusers.kinds import KINDS, find_kind
from aiprod_components.architectures.diffusers.options import DiffusersOptions
from aiprod_components.architectures.hf.folder import read_json
from aiprod_components.architectures.hf.hub_folder import INDEX, open_folder, pipeline_class
from aiprod_components.errors import CheckpointError
from aiprod_components.families.architecture import Architecture, Lazy, StageCode
from aiprod_components.families.base import RANDOM_WEIGHTS, Family
from aiprod_components.stages import OPTICAL_FLOW, PROMPT_ENHANCER


def _is_untuned(weights: str) -> bool:
    """Return whether a model's index names a pipeline for which `kinds.py` has no row."""
    if not (name := pipeline_class(weights)).isidentifier():
        return False
    rows = [kind for kind in KINDS if (kind.class_name or kind.pipeline.name) == name]
    if not rows or not all(kind.config_values for kind in rows):  # the class name settles it, without reading any config
        return not rows
    try:
        folder, _ = open_folder(weights)
        return find_kind(folder, read_json(folder / INDEX)) is None
    except CheckpointError, OSError:
        return False


def _half_of_vae(half: str, family: Any) -> str | None:
    """Return `half` ("encoder" or "decoder") if our faster code replaces that half of the VAE, and otherwise None.

    Only Wan's VAE has such a replacement. The option `reference` turns it off, and keeps diffusers' networks unchanged.
    """
    is_wan = family.parts.get("vae") == ("diffusers", "AutoencoderKLWan")
    return half if is_wan and not family.options.reference else None


def _attention_of(family: Any) -> str | None:
    """Return the name of the sparse attention that a denoiser builds into its transformers, if any."""
    if family.sparse is None:
        return None
    return f"{family.sparse.method.title} {family.sparse.sparsity}"


# The first argument of each `StageCode` is the stage's class. The second lists name prefixes: the stage loads every
# subfolder of the model whose name starts with one of these prefixes.
# `modification` returns a label for how the stage changes its network after loading. Stages in one process share a
# network only if their labels are equal.
ARCHITECTURE = Architecture[Family](
    name="diffusers",
    # A folder without a readable index is accepted too, so that `make` says what is wrong with it.
    recognizes=lambda args: args.get("weights", RANDOM_WEIGHTS) != RANDOM_WEIGHTS and not _is_untuned(args["weights"]),
    options=DiffusersOptions,
    make=Lazy(f"{__name__}.family:make"),
    stages={
        "prompt_enhancer": PROMPT_ENHANCER,
        "text_encoder": StageCode(f"{__name__}.text_encoder:DiffusersPromptEncoder", ("text_encoder", "tokenizer")),
        "vae_encoder": StageCode(
            f"{__name__}.vae_encoder:DiffusersVAEEncoder",
            ("vae", "image_encoder", "image_processor", "feature_extractor"),
            exists=lambda family: family.kind.image_pipeline is not None,
            modification=partial(_half_of_vae, "encoder"),
        ),
        "denoiser": StageCode(
            f"{__name__}.denoiser:DiffusersDenoiser", ("transformer",), can_batch=True, can_shard=True, modification=_attention_of
        ),
        "denoiser_2": StageCode(
            f"{__name__}.denoiser:SecondDenoiser",
            ("transformer_2",),
            exists=lambda family: family.options.split,
            can_batch=True,
            can_shard=True,
            modification=_attention_of,
        ),
        "vae_decoder": StageCode(
            f"{__name__}.vae_decoder:DiffusersVAEDecoder", ("vae",), can_shard=True, modification=partial(_half_of_vae, "decoder")
        ),
        "optical_flow": OPTICAL_FLOW,
    },
    pipelines=("native", "optical_flow"),
    preloads=("diffusers.pipelines.pipeline_utils",),
    outline=Lazy(f"{__name__}.outline:outline"),
    training=Lazy(f"{__name__}.training:TRAINING"),
    training_error=Lazy(f"{__name__}.trainable:find_training_error"),
    trainable_models=(
        "wan2.2-5b",
        "wan2.2-t2v",
        "wan2.2-i2v",
        "wan2.1-1.3b",
        "wan2.1-14b",
        "wan2.1-i2v-480p",
        "wan2.1-i2v-720p",
        "wan2.1-flf2v",
    ),
)
