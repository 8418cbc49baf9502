"""Warn a client about its LoRAs: which layers or stages are left out, and what was guessed from file names."""

from collections.abc import Iterator, Sequence
from itertools import combinations

from aiprod_components.families.base import Family
from aiprod_components.lora.description import DISTILLED, LoraFile
from aiprod_components.lora.names import look_like_a_pair
from aiprod_components.values import Loss


def warn_of_loras(names: Sequence[str], family: Family, *, has_stage_2: bool) -> Iterator[str]:
    """Yield the warnings about the LoRAs with these names. `has_stage_2` says whether the pipeline runs the refiner."""
    loras = {name: family.lora(name) for name in names}
    for name, lora in loras.items():
        # A LoRA that the server was started with hides a LoRA of the same name that was trained on the server.
        # If a LoRA is hidden, `hint` reads like "; the one that was trained here is 'NAME@VERSION'". Otherwise it is empty.
        if hint := family.trained_version_hint(name):
            yield f"lora {name!r} is the one that {family.name} was started with{hint}"
        if warning := family.warn_of_lora(lora):
            yield warning
        yield from warn_of_skipped_layers(lora, field="loras")
        # Stage 2 does not apply distilled or in-context LoRAs. `kind_by_name` is "distilled" or "in-context" if that
        # kind was only guessed from the file's name. The family's own LoRA for few-step sampling needs no warning.
        if has_stage_2 and lora.kind_by_name is not None and name != DISTILLED:
            yield (
                f"lora {name!r} is left out of the refiner, because its name says that it is {lora.kind_by_name}; "
                f'to decide that yourself, write "refines": true or false into {lora.path.stem}.json'
            )
    if family.has_two_transformers:
        yield from _warn_of_pairs([*loras.values()])


def warn_of_skipped_layers(lora: LoraFile, *, field: str) -> list[Loss]:
    """Return a warning if some of a LoRA's layers are not applied.

    A `Loss` is a warning that part of the request's `field` goes unused. It has nothing to do with a training loss.
    """
    if not lora.skipped:
        return []
    loss = f"lora {lora.name!r} is applied without {len(lora.skipped)} of its layers, such as {lora.skipped[0]}"
    return [Loss(f"{loss}; name one that fits the model whole", field=field)]


def _warn_of_pairs(loras: Sequence[LoraFile]) -> Iterator[str]:
    """Warn about LoRAs for a model with one transformer for high noise and one for low noise.

    Such LoRAs come in pairs, with one LoRA for each transformer. `lora.noise` is "high", "low" or "both".
    """
    for lora in loras:
        # No LoRA of the request is meant for only the other transformer.
        is_alone = all(other.noise in (lora.noise, "both") for other in loras)
        # The transformer was guessed from the file's name, and that name does not even contain the word "noise".
        is_guessed = lora.noise != "both" and not lora.states_noise and "noise" not in lora.path.stem.lower()
        if is_alone and lora.partner is None and is_guessed:
            yield (
                f"lora {lora.name!r} changes only the transformer for {lora.noise} noise, because of its name; "
                f'to decide that yourself, write "transformer": "high", "low" or "both" into {lora.path.stem}.json'
            )
        if is_alone and lora.partner is not None:
            yield (
                f"lora {lora.name!r} changes only the transformer for {lora.noise} noise, because it looks like the other half of "
                f'{lora.partner!r}; add that one, or write "transformer": "both" into {lora.path.stem}.json'
            )
    for pair in combinations(loras, 2):
        undecided = [lora for lora in pair if lora.noise == "both" and not lora.states_noise]
        if undecided and look_like_a_pair(pair[0].path.stem, pair[1].path.stem):
            files = " and ".join(f"{lora.path.stem}.json" for lora in undecided)
            who = "each" if len(undecided) == 2 else repr(undecided[0].name)
            yield (
                f"loras {pair[0].name!r} and {pair[1].name!r} look like a pair, but {who} changes both transformers; "
                f'write "transformer": "high", "low" or "both" into {files}'
            )
