"""Start fine-tuning from an existing LoRA (`--from-lora`): load it, and give the recipe the rank and layers that it needs."""

import re
from collections.abc import Collection
from pathlib import Path

from aiprod.training.finetune.export import TUNED_NETWORK
from aiprod.training.finetune.recipe import TuningRecipe, experts_of
from aiprod.training.hooks import hooks_of
from aiprod_components.errors import InvalidRequestError
from aiprod_components.families.base import Family
from aiprod_components.families.training import Expert
from aiprod_components.lora.description import LoraFile, describe_lora, with_noise_range
from aiprod_components.lora.files import Lora
from aiprod_components.lora.names import expand_pair_name

FIELD = "from_lora"  # the recipe's field that errors refer to


def load_initial_lora(recipe: TuningRecipe, family: Family, expert: Expert[Family]) -> Lora | None:
    """Load the LoRA from which the training of one denoiser starts. Return None if the recipe names no LoRA for that denoiser.

    `expert` is the denoiser. Some models have two, for high and for low noise, each with its own LoRA.
    Raises InvalidRequestError if the LoRA cannot be trained further.
    """
    # With two denoisers, `--from-lora NAME` may stand for two of the family's LoRAs: NAME_high_noise and NAME_low_noise.
    known = family.loras if family.has_two_transformers else ()
    files = [_describe(name, family) for given in recipe.from_lora for name in expand_pair_name(given, known=known)]
    # `expert.noise` is "high" or "low", or None if the model has only one denoiser.
    matching = [file for file in files if expert.noise is None or file.noise in ("both", expert.noise)]
    if not matching:
        return None
    if len(matching) > 1:
        raise InvalidRequestError(
            f"from_lora has {matching[0].name} and {matching[1].name} for one transformer; leave one out", field=FIELD
        )
    lora = family.load_lora(matching[0].fetch())
    if lora.others:  # the (module, change) entries that are not plain low-rank factors
        raise InvalidRequestError(
            f"from_lora {lora.name} changes {lora.others[0][0]} by LoKr, DoRA or a difference, and only pairs of low rank are trained; "
            "name a plain LoRA",
            field=FIELD,
        )
    return lora


def with_lora_layout(recipe: TuningRecipe, family: Family, *, user_fields: Collection[str]) -> TuningRecipe:
    """Return the recipe with the rank and the layer groups that its starting LoRAs need.

    `user_fields` names the settings that the user gave. Raises InvalidRequestError if the user's `rank` is too low for
    the LoRAs, or if the user's `layers` leave out a layer that they change.
    """
    by_expert = (load_initial_lora(recipe, family, expert) for expert in experts_of(recipe, family))
    loras = [lora for lora in by_expert if lora]
    if not loras:
        raise InvalidRequestError(f"from_lora has no LoRA for the transformer of {recipe.transformer} noise; name that one", field=FIELD)
    hooks = hooks_of(family)
    groups = list(recipe.layers)
    # The layer that learns the trigger word has an adapter of its own, which does not count towards the rank.
    word_layer = hooks.reader if recipe.preservation.share and recipe.preservation.word_factors else None
    ranks = {layer: len(pair.down) for lora in loras for layer, pair in lora.factors.items() if layer != word_layer}
    for layer in ranks:
        matching_groups = [group for group, pattern in hooks.layers.items() if re.search(pattern, layer)]
        if not matching_groups:
            way_out = "add the --trigger that it was trained with" if layer == hooks.reader else "name a LoRA of the blocks alone"
            raise InvalidRequestError(f"from_lora changes {layer}, which this run does not train; {way_out}", field=FIELD)
        if set(matching_groups).isdisjoint(groups):
            if "layers" in user_fields:
                raise InvalidRequestError(
                    f"from_lora changes {layer}; add {matching_groups[0]} to layers, or leave layers out", field="layers"
                )
            groups.append(matching_groups[0])
    rank = max(ranks.values(), default=recipe.rank)
    if "rank" in user_fields and recipe.rank < rank:
        raise InvalidRequestError(f"from_lora has rank {rank}, and rank is {recipe.rank}; raise it, or leave it out", field="rank")
    return recipe.model_copy(update={"layers": tuple(groups), "rank": recipe.rank if "rank" in user_fields else rank})


def _describe(given: str, family: Family) -> LoraFile:
    """Describe a file, or a LoRA that the family serves by this name."""
    if not Path(given).is_file():
        if given not in family.loras:
            known = ", ".join(family.loras) or "none"
            raise InvalidRequestError(f"from_lora {given} is neither a file nor a LoRA of {family.name}; there is {known}", field=FIELD)
        return family.lora(given)
    weights = {TUNED_NETWORK: family.changeable_shapes(TUNED_NETWORK)}
    file = describe_lora(Path(given), family=family.lora_family, weights=weights, read_layout=family.read_lora)
    if file.fault is not None:
        raise InvalidRequestError(f"from_lora {given} does not belong to {family.name}: {file.fault}", field=FIELD)
    return with_noise_range(file, among=frozenset(each.stem for each in (file.path, *file.path.parent.glob("*.safetensors"))))
