"""Make model families by name."""

from collections.abc import Callable
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import Any

from aiprod_components.errors import CheckpointError, ConfigError, UnknownModelError
from aiprod_components.families.aiprod import RANDOM, make_aiprod
from aiprod_components.families.base import REFINING, SOUND, Family
from aiprod_components.families.diffusers import make_diffusers
from aiprod_components.families.ltx2 import make_ltx2
from aiprod_components.families.miniature import make_miniature
from aiprod_components.families.remote import OPTIONS as REMOTE_OPTIONS
from aiprod_components.families.remote import make_remote
from aiprod_components.models.configs import AudioVAEConfig

FAMILIES: dict[str, Callable[..., Family]] = {"miniature": make_miniature, "aiprod": make_aiprod, "ltx2": make_ltx2}
OWN, OWN_OPTIONS = ("miniature", "aiprod"), ("precision", "compile", "cache")
LARGE_CACHE = 0.5  # the miniature loses quality from 0.2 on (docs/measurements.md); other weights get some room


def make_family(
    name: str,
    *,
    weights: str | None = None,
    loras: str | None = None,
    prompt_enhancer: str | None = None,
    depth_estimator: str | None = None,
    pose_estimator: str | None = None,
    reward: str | None = None,
    watermark: str | None = None,
    **options: Any,
) -> Family:
    """Make a family.

    Any other name than those of `FAMILIES` is a model on another server, if `url` is given, or one of diffusers, whose folder `weights`
    tells what it is.

    `weights` is a folder (None: the family's own), `loras` one with more LoRAs than those beside the weights, `prompt_enhancer` one with a
    language model (None: prompts are not enhanced), `depth_estimator` and `pose_estimator` have such models, `reward` has VideoReward,
    `watermark` a name that `make_watermark` knows. `options` are the family's own, such as `variant` and `precision` of ltx2; None leaves
    an option at its default.

    Raises UnknownModelError naming the known families, CheckpointError for weights that cannot be served, and ConfigError for options.
    """
    given = {key: value for key, value in options.items() if value is not None}
    if remote := next((option for option in REMOTE_OPTIONS if option in given), None):
        own = {"weights": weights, "loras": loras, "reward": reward, "watermark": watermark}
        own |= {"depth_estimator": depth_estimator, "pose_estimator": pose_estimator}
        own |= {key: value for key, value in given.items() if key not in REMOTE_OPTIONS}
        if here := next((option for option, value in own.items() if value is not None), None):
            raise ConfigError(f"{here} is for models that are served here, and {remote} for one on another server; leave one of them out")
        if name in FAMILIES:
            raise ConfigError(f"{name} is the name of a family that is served here; give the model on another server a name of its own")
        return replace(make_remote(name, **given), prompt_enhancer=_path(prompt_enhancer))
    if name not in FAMILIES and weights in (None, RANDOM):
        raise UnknownModelError(f"model family {name!r} is unknown; the families are {', '.join(FAMILIES)}", field="model")
    if name in OWN and (unknown := [option for option in given if option not in OWN_OPTIONS]):
        raise CheckpointError(f"family {name} has the options {', '.join(OWN_OPTIONS)} only: leave out {', '.join(unknown)}")
    family = _with_sound(FAMILIES.get(name, partial(make_diffusers, name))(weights=weights, **given))
    if loras is not None and (way_out := family.absent_fields.get("loras")):
        raise ConfigError(f"model {way_out}")
    if reward is not None and name not in FAMILIES:
        raise ConfigError(f"reward chooses between drafts, and {name} makes none; leave it out")
    family = replace(family, lora_folder=_path(loras), prompt_enhancer=_path(prompt_enhancer), watermark=watermark)
    family = replace(family, depth_estimator=_path(depth_estimator), pose_estimator=_path(pose_estimator), reward=_path(reward))
    missing = family.missing_for(REFINING)
    warnings = [family.warning, f"pipelines that refine are off: they need {missing}" if missing else None]
    warnings += [_replaced_loras(family), _large_cache(given.get("cache", 0.0))]
    return replace(family, warning="; ".join(filter(None, warnings)) or None)


def _with_sound(family: Family) -> Family:
    """Let a family make sound when it has all networks for that."""
    if not all(family.has(network) for network in SOUND):
        return family
    config = AudioVAEConfig(**family.describe("audio_vae", family.folder_of("audio_vae")).config)
    return replace(family, grid=replace(family.grid, audio_rate=config.latent_rate))


def _replaced_loras(family: Family) -> str | None:
    """Say which LoRAs beside the weights are replaced by the operator's own; None: none."""
    if family.weights is None or family.lora_folder is None:
        return None
    beside, own = (
        {file.name: file.resolve() for file in folder.glob("*.safetensors")} for folder in (family.weights / "loras", family.lora_folder)
    )
    replaced = sorted(name for name in own if name in beside and own[name] != beside[name])
    return f"{', '.join(replaced)} in {family.lora_folder} replace LoRAs beside its weights; rename them to have both" if replaced else None


def _large_cache(cache: float) -> str | None:
    """Return a warning for a threshold of the block cache that is far above the useful ones, or None."""
    if cache <= LARGE_CACHE:
        return None
    return f"cache {cache:g} skips most blocks in nearly every step, which spoils videos; write a threshold such as 0.1, or 0 for off"


def _path(folder: str | None) -> Path | None:
    return None if folder is None else Path(folder)
