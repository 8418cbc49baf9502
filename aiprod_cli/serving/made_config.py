"""a model and the GPUs of this machine -> a serve config for them

On a single GPU all stages share a process, which moves the weights of idle ones to main memory where it must. With several GPUs the
stages that sample, which do nearly all of the work, get whole ones, and the other stages share one. Where that does not fit, or would take
float8 or offloading that a single GPU does without, each GPU gets a shared process instead.
"""

import json
import math
import os
import subprocess
import sys
from collections import Counter
from collections.abc import Container, Iterable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import Any

import yaml

from aiprod_capacity.cards import CardKind
from aiprod_cli.serving.server_setup import CONFIG, ServerError, child_environment
from aiprod_components.families.base import Family
from aiprod_components.families.options import FLOAT8, GROUP, IN_FLOAT8, PRODUCTS
from aiprod_components.families.weight_sizes import added_by_stage, weight_bytes
from aiprod_components.models.tile_choice import WORKSPACE
from aiprod_components.room import room_in_pool
from aiprod_components.stage_table import OFFLOADED, SAMPLING
from aiprod_components.stages import stages_of
from deployments.config.defaults import MOST_TOGETHER, SHARED, SHARED_BUILDER
from deployments.config.settings import FamilyArgs

GUIDED_RATIO, DISTILLED_RATIO = 8, 0.5  # denoisers that keep one refiner busy, computed in docs/ltx2.md
SPLIT_RATIO = 26 / 14  # steps of Wan 2.2's first transformer to those of its second, of 40 with a shift of 12
# Shares of a GPU's memory that are left for what stages compute, where that is not known: beside all weights, and beside one stage's.
WORKING, WORKING_ALONE = 0.05, 0.2
NOTHING: Mapping[str, float] = {}
BLIND_BATCH = 2  # on a shared GPU that the weights fill by half at most, where it is not known what stages need besides
BATCH_SLOTS = MOST_TOGETHER + 2  # a full batch, while one job is encoded and one decoded

# What a family can do about memory, the best first: what leaves its frames as they are, then what is fast.
SPLIT = "split"
SAVINGS: tuple[Mapping[str, Any], ...] = ({}, {SPLIT: True}, {"precision": FLOAT8}, {"precision": FLOAT8, SPLIT: True}, {"offload": GROUP})
APPLE = "Apple"  # how the names of GPUs begin that have no memory of their own, no float8 and no offloading

# Asked in a process of its own, since torch and CUDA would stay in this one for as long as the server runs.
FIND_CARDS = """
import json, torch
from aiprod_components.local import best_device
kind = best_device().type
cards = [torch.cuda.get_device_properties(number) for number in range(torch.cuda.device_count() if kind == "cuda" else 0)]
apple = [[torch.backends.mps.get_name(), torch.mps.recommended_max_memory()]] if kind == "mps" else []
print(json.dumps([[card.name, card.total_memory] for card in cards] + apple))
"""


@dataclass(frozen=True)
class MadeConfig:
    """A serve config, and a sentence on how it uses the machine."""

    config: dict[str, Any]
    summary: str

    def write(self, path: Path) -> None:
        text = yaml.safe_dump(self.config, sort_keys=False, allow_unicode=True, width=140)
        path.write_text(f"# Made by `aiprod serve --model`: {self.summary}\n#   aiprod serve --config {path}\n{text}", encoding="utf-8")


@dataclass(frozen=True)
class Needs:
    """The bytes of a family's stages: their `weights` without options, and what they need besides, where that is known.

    Stages that lack their weights idle, and are left out. `in_float8` is the share of its weights that float8 leaves of each.
    `added` is the share that each adds to a process which has the stages before it.
    """

    weights: Mapping[str, float]
    working: Mapping[str, float] = field(default_factory=dict[str, float])
    in_float8: Mapping[str, float] = field(default_factory=lambda: IN_FLOAT8)
    added: Mapping[str, float] = field(default_factory=dict[str, float])

    @property
    def in_one_process(self) -> float:
        """The weights of all stages, with equal networks counted once."""
        return sum(size * self.added.get(stage, 1) for stage, size in self.weights.items())

    def with_options(self, options: Mapping[str, Any]) -> "Needs":
        """Return what the stages have on a GPU with these options."""
        weights, working, in_float8 = dict(self.weights), dict(self.working), dict(self.in_float8)
        if SPLIT in options:
            weights["denoiser"] = weights["denoiser_2"] = weights["denoiser"] / 2
            working |= {"denoiser_2": working["denoiser"]} if "denoiser" in working else {}
            in_float8["denoiser_2"] = in_float8.get("denoiser", 1)
        shares = OFFLOADED if "offload" in options else in_float8 if "precision" in options else NOTHING
        return Needs({stage: size * shares.get(stage, 1) for stage, size in weights.items()}, working, added=self.added)

    def in_pools(self, stages: Sequence[str], card: CardKind) -> float:
        """Return what these pools need on one card, where a VAE's tiles grow into its share of what the weights leave."""
        tiling = [stage for stage in ("vae_encoder", "vae_decoder") if stage in stages and stage in self.working]
        if not tiling:
            return self.of(stages)
        weights = float(sum(self.weights[stage] for stage in stages))
        room = room_in_pool(card.memory_gb * 1e9, weights=weights, share=1 / len(stages), processes=len(stages))
        return self.of(stages) + sum(max(room.planned / WORKSPACE - self.working[stage], 0) for stage in tiling)

    def of(self, stages: Iterable[str]) -> float:
        """Return what these stages need when they all compute at once."""
        return sum(self.weights[stage] + self.working.get(stage, 0) for stage in stages)


@dataclass(frozen=True)
class Placement:
    """The options with which a family fits, and how many replicas of which stages have a GPU of their own.

    `moves`: the weights of a shared process do not all stay on its GPU.
    """

    options: Mapping[str, Any] = field(default_factory=dict[str, Any])
    whole: Mapping[str, int] = field(default_factory=dict[str, int])
    moves: bool = False

    @property
    def cost(self) -> tuple[bool, bool]:
        """Whether it takes offloading, which slows every step, and float8, which changes the frames. Less is better, as in `SAVINGS`."""
        return "offload" in self.options, "precision" in self.options


def find_cards() -> list[CardKind]:
    """Return the GPUs that torch can use here."""
    asked = subprocess.run([sys.executable, "-c", FIND_CARDS], env=child_environment(), capture_output=True, text=True, check=False)
    if asked.returncode:
        raise ServerError(f"torch cannot say which GPUs there are: {(asked.stderr.strip().splitlines() or ['it ended'])[-1]}")
    return [CardKind(name, memory / 1e9) for name, memory in json.loads(asked.stdout.splitlines()[-1])]


def make_config(
    model: str,
    weights: str | None,
    cards: Sequence[CardKind],
    *,
    cpus: int = os.cpu_count() or 1,
    sizes: Mapping[str, float] = NOTHING,
    working: Mapping[str, float] = NOTHING,
    more: Mapping[str, Any] = NOTHING,
    main_memory: float = math.inf,
    pools: bool = False,
) -> MadeConfig:
    """Make a config. `sizes` is what the weights of stages take and `working` what they need besides, in bytes, where that is rehearsed.

    `weights` and `more`, the other args of the family, are as `named_models.family_args` returns them; no saving overrides them. With
    `pools` each stage is a deployment on a single GPU too. Raises AiprodError for weights that cannot be served, and ServerError if they
    do not fit the cards.
    """
    args = {"name": model} | ({} if weights is None else {"weights": weights}) | dict(more)
    family, is_shared = _family_without_ranks(args), len(cards) == 1 and not pools
    placement, batch = Placement(), MOST_TOGETHER
    if cards:
        loaded = [stage for stage in stages_of(family) if stage not in family.missing_weights]
        sizes = {stage: sizes.get(stage) or weight_bytes(family, stage) for stage in loaded}
        needs = Needs(sizes, working, family.float8_shares, added_by_stage(family, loaded))
        card, savings = min(cards, key=lambda card: card.memory_gb), _savings(family, more, cards)
        for_copies = 0 if card.name.startswith(APPLE) else main_memory / len(cards)
        found = place_in_one_process(needs, card, savings, main_memory=for_copies)
        if not is_shared:
            pooled = place_in_pools(needs, cards, savings, is_distilled=family.is_distilled)
            is_shared = not pools and found is not None and (pooled is None or found.cost < pooled.cost)
            found = found if is_shared else pooled
        if found is None:
            without = "".join(f"leave out --arg {name}, " for name in _barred(more))
            raise ServerError(
                f"the weights have {sum(needs.weights.values()) / 1e9:.0f} GB, for which a GPU of {card.memory_gb:.0f} GB is too small; "
                f"{without}use the CPU (AIPROD_DEVICE=cpu), or write a config yourself"
            )
        batch = choose_shared_batch(needs.with_options(found.options), card, whole=found.whole)
        placement = replace(found, options={name: value for name, value in found.options.items() if name not in more})
        args |= placement.options
        family = FamilyArgs.model_validate(args).make() if SPLIT in placement.options else family
    stages, whole = stages_of(family), placement.whole
    stepped = [stage for stage in stages if cards and family.architecture.stages[stage].batches and stage not in family.missing_weights]
    busy = len(cards) if is_shared else sum(whole.values())
    threads, slots = max(1, min(8, cpus // 2)) if cards else cpus, max(2 + 2 * busy, BATCH_SLOTS if stepped else 0)
    config = yaml.safe_load(CONFIG.read_text(encoding="utf-8"))
    served, api = config["applications"]
    if is_shared:
        deployments = [_deployment(SHARED, len(cards), threads=threads, sharing=0)]
        served |= {"name": model, "import_path": SHARED_BUILDER, "args": {"families": [args]}, "deployments": deployments}
    else:
        sharing = len(stages) - len(whole) if cards else 0
        deployments = [_deployment(stage, whole.get(stage), threads=threads, sharing=sharing) for stage in stages]
        _allow_batches([each for each in deployments if each["name"] in stepped], whole, slots=slots, shared_batch=batch)
        root = next(each for each in served["deployments"] if each["name"] == "family")
        served |= {"name": model, "args": args, "deployments": [*deployments, root]}
    api["args"] = {"families": [dict(args)]}
    dispatcher = next(each for each in api["deployments"] if each["name"] == "dispatcher")
    dispatcher["user_config"] = {**dispatcher["user_config"], "slots": slots}
    return MadeConfig(config, _summary(cards, placement, is_shared=is_shared))


def _family_without_ranks(args: Mapping[str, Any]) -> Family:
    family = FamilyArgs.model_validate(args).make()
    if fault := family.unshared_fault:
        raise ServerError(f"--arg {fault}, or write a config with placement_group_bundles (docs/performance.md)")
    return family


def _deployment(name: str, replicas: int | None, *, threads: int, sharing: int) -> dict[str, Any]:
    """Describe a deployment with `replicas` whole GPUs, or one replica beside the others that share a GPU (0: there is none)."""
    gpus = {} if not sharing and replicas is None else {"num_gpus": 1 if replicas else math.floor(1000 / sharing) / 1000}
    # CPUs are not what limits these stages; small shares let them start on any machine.
    return {
        "name": name,
        "num_replicas": replicas or 1,
        "user_config": {"threads": threads},
        "ray_actor_options": {"num_cpus": 0.05, **gpus},
    }


def _allow_batches(deployments: Sequence[dict[str, Any]], whole: Container[str], *, slots: int, shared_batch: int) -> None:
    """Let the pools of stepped stages accept a call of every slot, and limit the batches of those that have no `whole` GPU."""
    for each in deployments:
        # Several replicas keep the default: a call that one has accepted cannot move to another that becomes free.
        if each["num_replicas"] == 1:
            each["max_ongoing_requests"] = slots
            if each["name"] not in whole and shared_batch < MOST_TOGETHER:
                each["user_config"]["batch"] = shared_batch


def _savings(family: Family, more: Mapping[str, Any], cards: Sequence[CardKind]) -> list[Mapping[str, Any]]:
    """Return the savings that a family has on these cards, and that the user's args leave open."""
    own = family.options
    can = {
        "precision": "offload" in own.names() and not cards[0].name.startswith(APPLE),
        "offload": (own.can_offload or "offload" in more) and not cards[0].name.startswith(APPLE),
        SPLIT: family.can_split and SPLIT not in more,
    }
    open_to = {name for name, is_open in can.items() if is_open} - set(_barred(more))
    given = {name: more[name] for name in ("precision", "offload") if name in more and name not in _barred(more)}
    narrow = {saving.option: saving.value for saving in own.savings() if saving.option == "precision"}  # with compile another float8
    return [{name: narrow.get(name, value) for name, value in each.items()} | given for each in SAVINGS if each.keys() <= open_to]


def _barred(more: Mapping[str, Any]) -> list[str]:
    return [name for name in ("precision", "offload") if name in more and more[name] not in (FLOAT8, PRODUCTS, GROUP)]


def place_in_one_process(
    needs: Needs, card: CardKind, savings: Sequence[Mapping[str, Any]], *, main_memory: float = math.inf
) -> Placement | None:
    """Return the first saving with which all weights stay on the card, or take turns on it. None: there is none.

    One stage computes at a time. Weights that take turns wait in `main_memory`, which must have room for them all.
    """
    for options in savings:
        each, size = needs.with_options(options), card.memory_gb * 1e9
        total = each.in_one_process
        largest = max((each.of([stage]) for stage in each.weights), default=0)
        if card.fits(total + max(each.working.values(), default=WORKING * size)):
            return Placement(options)
        if card.fits(largest + (0 if each.working else WORKING_ALONE * size)) and total <= main_memory:
            return Placement(options, moves=True)
    return None


def place_in_pools(
    needs: Needs, cards: Sequence[CardKind], savings: Sequence[Mapping[str, Any]], *, is_distilled: bool
) -> Placement | None:
    """Return the first saving with which all weights fit, each stage in processes of its own. None: there is none."""
    smallest = min(cards, key=lambda card: card.memory_gb)
    reserve = 0 if needs.working else WORKING * smallest.memory_gb * 1e9
    for options in savings:
        each = needs.with_options(options)
        whole = _whole_cards(len(cards), each.weights, is_distilled=is_distilled)
        groups = [[stage for stage in each.weights if stage not in whole], *([stage] for stage in whole)]  # that share a GPU
        if all(smallest.fits(each.in_pools(group, smallest) + reserve, processes=len(group)) for group in groups):
            return Placement(options, whole)
    return None


def choose_shared_batch(needs: Needs, card: CardKind, *, whole: Container[str] = ()) -> int:
    """Return the largest batch of the sampling stages that leaves room for all pools that share a GPU: those that have no `whole` ones.

    A replica admits requests by the memory that is free at the moment, and keeps what a batch has taken until its last request is
    done. So without a limit a batch could take what the decoder needs meanwhile.
    """
    sharing = [stage for stage in needs.weights if stage not in whole]
    alone = needs.in_pools(sharing, card)
    if not needs.working:
        return BLIND_BATCH if alone <= card.memory_gb * 1e9 / 2 else 1
    another = sum(needs.working.get(stage, 0) for stage in SAMPLING if stage in sharing)
    batch = MOST_TOGETHER
    while batch > 1 and not card.fits(alone + (batch - 1) * another, processes=len(sharing)):
        batch //= 2  # a replica tries powers of two
    return batch


def _whole_cards(cards: int, stages: Container[str], *, is_distilled: bool) -> dict[str, int]:
    """Return how many GPUs each sampling stage has for itself. One is left for the other stages."""
    # The stage after the denoiser -> the denoisers that keep one of it busy.
    ratios = {"refiner": DISTILLED_RATIO if is_distilled else GUIDED_RATIO, "denoiser_2": SPLIT_RATIO}
    second = next((stage for stage in ratios if stage in stages), None)
    if cards < 3 or second is None:
        return {"denoiser": cards - 1} if cards > 1 and "denoiser" in stages else {}
    count = min(max(round((cards - 1) / (1 + ratios[second])), 1), cards - 2)
    return {"denoiser": cards - 1 - count, second: count}


def _summary(cards: Sequence[CardKind], placement: Placement, *, is_shared: bool) -> str:
    if not cards:
        return "no GPU found, every stage runs on the CPU"
    kinds = ", ".join(f"{count} × {name}" for name, count in Counter(card.name for card in cards).items())
    own = [f"{count} {stage}{'s' if count > 1 else ''}" for stage, count in placement.whole.items()]
    places = f"{' and '.join(own)} with a GPU each, the other stages share one" if own else "all stages share it"
    if is_shared:
        places = f"{places} in one process" if len(cards) == 1 else "each has all stages in one process"
        places += ", idle weights wait in main memory" if placement.moves else ""
    return "; ".join([kinds, places, *(f"{name}: {str(value).lower()}" for name, value in placement.options.items())])
