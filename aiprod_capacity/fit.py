"""what the stages need -> the cards that they fit on, and what helps where one does not fit"""

from collections.abc import Iterator
from dataclasses import dataclass, replace
from typing import Any

from aiprod_capacity.cards import CARDS, OFFLOADED, CardKind, format_bytes
from aiprod_capacity.rehearsal import Rehearsal, StageNeeds
from aiprod_components.families.base import Family
from aiprod_components.families.options import GROUP, Saving

RANKS = (2, 4, 8)


def with_saving(family: Family, saving: Saving) -> Family:
    """Return the family with this option."""
    return replace(family, options=family.options.changed(**{saving.option: saving.value}))


@dataclass(frozen=True)
class StageFit:
    """What a stage needs, whether it fits on the card, the known cards that it fits on, and what makes it fit."""

    stage: str
    needs: StageNeeds
    fits: bool
    cards: tuple[str, ...]
    ways_out: tuple[str, ...]


def fit(rehearsal: Rehearsal, family: Family, card: CardKind) -> list[StageFit]:
    """Return for each stage whether it fits on a card of its own."""

    def fitted(stage: str, needs: StageNeeds) -> StageFit:
        fits = card.fits(needs.peak)
        cards = tuple(each.name for each in CARDS if each.fits(needs.peak))
        return StageFit(stage, needs, fits, cards, () if fits else tuple(_ways_out(stage, needs, rehearsal, family, card)))

    return [fitted(stage, needs) for stage, needs in rehearsal.stages.items()]


def _ways_out(stage: str, needs: StageNeeds, rehearsal: Rehearsal, family: Family, card: CardKind) -> Iterator[str]:
    for saving in family.options.savings():
        if stage in saving.stages and card.fits(peak := rehearsal.needs_of(stage, with_saving(family, saving)).peak):
            yield f"{saving} ({format_bytes(peak)})"
    if family.options.can_offload and stage in OFFLOADED and card.fits(needs.peak - (1 - OFFLOADED[stage]) * needs.weights):
        yield f"offload: {GROUP}"
    if family.sharing_fault(stage) is None:
        working = needs.peak - needs.weights
        if ranks := next((count for count in RANKS if card.fits(needs.weights + working / count)), None):
            yield f"{ranks} GPUs for each video"
    if larger := next((each.name for each in CARDS if each.memory_gb > card.memory_gb and each.fits(needs.peak)), None):
        yield f"a pool of {larger}"


def describe(fits: list[StageFit], card: CardKind) -> list[dict[str, Any]]:
    """Return the stages as JSON; seconds are null where the card's speed is not known."""
    return [
        {
            "stage": each.stage,
            "weights_gb": round(each.needs.weights / 1e9, 3),
            "peak_gb": round(each.needs.peak / 1e9, 3),
            "tflop": round(each.needs.flops / 1e12, 4),
            "seconds": None if card.tflops is None else round(each.needs.seconds(card), 4),
            "fits": each.fits,
            "cards": list(each.cards),
            "ways_out": list(each.ways_out),
        }
        for each in fits
    ]
