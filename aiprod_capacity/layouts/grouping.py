"""processes and cards -> the arrangements in which samplers have groups of ranks

Groups are made of the fastest cards, and each has a node. The other stages get the cards that are left,
or stay beside the ranks: under load each rank has a video of its own, so they slow only that one.
Or all stages of a model share one group (`shared_group.py`).
"""

import math
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import replace

from aiprod_capacity.cards import CardKind
from aiprod_capacity.layouts.arranging import apportion, arrangements, pack
from aiprod_capacity.layouts.costs import ModelCost, Variant
from aiprod_capacity.layouts.processes import Process, fit_together
from aiprod_capacity.layouts.shared_group import shared_group
from aiprod_capacity.layouts.throughput import LEAST_SECONDS, Load, Supply
from aiprod_components.stage_table import SAMPLING

WORTH = 0.9  # of a call's seconds on one card; ranks that need more are not planned


def group_arrangements(
    processes: Sequence[Process],
    models: Sequence[ModelCost],
    supplies: Sequence[Supply],
    *,
    node_cards: int,
    is_one_machine: bool,
) -> Iterator[list[Load]]:
    """Yield arrangements for each size of group that divides the `node_cards` of a machine."""
    fastest, *slower = sorted(supplies, key=lambda each: -each.speed)
    samplers = [each for each in processes if each.samples]
    others = [each for each in processes if not each.samples]
    if not samplers or not all(fastest.card.fits(each.least) for each in samplers):
        return
    by_name = {model.name: model for model in models}
    possible = {size for size in range(2, fastest.count + 1) if is_one_machine or node_cards % size == 0}
    sizes = {each: sorted(possible.intersection(_sizes_of(each, by_name, fastest.card))) for each in samplers}
    share = sum(each.work for each in others) / max(sum(each.work for each in processes), LEAST_SECONDS)
    needed = math.ceil(share * fastest.count)
    for most in sorted({size for own in sizes.values() for size in own}):
        for kept in sorted({0, 1, 2, needed, needed + 1}):
            ranks = _choose_ranks(sizes, fastest, cards=fastest.count - kept, most=most)
            if most not in ranks.values():
                continue
            grouped = [replace(each, ranks=count) for each, count in ranks.items()]
            sampling = _fill(grouped, fastest, cards=fastest.count - kept)
            left = replace(fastest, count=fastest.count - sum(load.count for load in sampling))
            spare = [each for each in (left, *slower) if each.count]
            if beside := _beside_ranks(sampling, others):
                yield beside
            for loads in arrangements(others, spare) if spare else ():
                if not is_one_machine or _is_placed_by_shares(loads):
                    yield [*sampling, *loads]


def shared_groups(
    model: ModelCost, supply: Supply, *, sacrifice: int, node_cards: int, is_one_machine: bool
) -> Iterator[tuple[Variant, Load]]:
    """Yield for each size of group, the largest first, the plainest variant that fits one shared process, and its GPUs.

    No variant gives up more than `sacrifice`.
    """
    card = supply.card
    calls = [call for request in model.requests for call in request.calls if call.stage in SAMPLING]
    variants = [each for each in model.variants if each.sacrifice <= sacrifice and "split" not in each.options]
    for size in sorted(model.ranks, reverse=True):
        is_possible = size <= supply.count and (is_one_machine or node_cards % size == 0)
        if not is_possible or all(call.on_ranks[card.sheet][size] > WORTH for call in calls):
            continue
        groups = ((variant, shared_group(model, variant, card, ranks=size)) for variant in variants)
        if fitting := next(((variant, group) for variant, group in groups if group.fits(card)), None):
            variant, group = fitting
            yield variant, Load(supply, supply.count // size * size, (group,), f"{supply.pool.name}-x{size}", tuple(range(size)))


def _sizes_of(sampler: Process, models: Mapping[str, ModelCost], card: CardKind) -> list[int]:
    """Return the sizes of groups that speed it up.

    A pool that models share can have none, and each rank would wait for all offloaded weights.
    """
    if len(sampler.stages) > 1 or sampler.offloaded:
        return []
    (place,) = sampler.stages
    model = models[place.family]
    # With `split`, the calls of both halves are those of the denoiser.
    stages = {place.stage, place.stage.removesuffix("_2")}
    calls = [call for request in model.requests for call in request.calls if call.stage in stages]
    return [size for size in model.ranks if any(call.on_ranks[card.sheet][size] <= WORTH for call in calls)]


def _choose_ranks(sizes: Mapping[Process, Sequence[int]], supply: Supply, *, cards: int, most: int) -> dict[Process, int]:
    """Give each sampler the largest group within its share of the cards. Empty: there are too few."""
    loads = apportion([(each,) for each in sizes], [replace(supply, count=max(cards, 0))], lambda *_: True)
    shares = {load.processes[0]: min(load.count, most) for load in loads}
    return {each: max((size for size in sizes[each] if size <= share), default=1) for each, share in shares.items()}


def _fill(samplers: Sequence[Process], supply: Supply, *, cards: int) -> list[Load]:
    """Give each sampler a group, and the slowest one more while there are cards for that."""
    seconds = {each: max(each.time_on(supply.card, math.inf).total, LEAST_SECONDS) for each in samplers}
    counts = {each: each.ranks for each in samplers}
    while (slowest := min(samplers, key=lambda each: counts[each] / seconds[each])).ranks <= cards - sum(counts.values()):
        counts[slowest] += slowest.ranks
    loads: list[Load] = []
    for number, each in enumerate(samplers, start=1):
        pool = f"{supply.pool.name}-x{each.ranks}" + (f"-part{number}" if number > 1 else "")
        loads.append(Load(supply, counts[each], (each,), pool, tuple(range(each.ranks)) if each.ranks > 1 else ()))
    return loads


def _beside_ranks(sampling: Sequence[Load], others: Sequence[Process]) -> list[Load]:
    """Put the other stages on the cards of the sampler that has the most. Empty: they find no room there.

    On one machine Ray chooses the cards of the ranks, so they must fit beside the largest sampler.
    """
    host, *rest = sorted(sampling, key=lambda load: -load.count)
    (sampler,) = host.processes
    if sampler.ranks == 1:
        return []
    largest = max((load.processes[0] for load in sampling), key=lambda each: each.least)
    packs = pack(sorted(others, key=lambda each: -each.work), (largest,), host.supply.card)
    node = replace(host.supply, count=sampler.ranks)
    loads: list[Load] = []
    first = 0
    for load in apportion(packs, [node], lambda group, _: fit_together((largest, *group), node.card)):
        positions = tuple(range(first, first + load.count))
        first += load.count
        loads.append(Load(host.supply, load.count * host.count // sampler.ranks, (sampler, *load.processes), host.pool, positions))
    # Their rooms are planned beside this sampler.
    return [*loads, *rest] if loads and sampler.least == largest.least else []


def _is_placed_by_shares(loads: Sequence[Load]) -> bool:
    """Return whether Ray puts these stages as planned: all that share a card share the same one."""
    shared = [load for load in loads if len(load.processes) > 1]
    alone = {load.processes[0] for load in loads if len(load.processes) == 1}
    return sum(load.count for load in shared) <= 1 and all(alone.isdisjoint(load.processes) for load in shared)
