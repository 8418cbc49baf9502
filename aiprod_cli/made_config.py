"""a model and the GPUs of this machine -> a serve config for them

Denoiser and refiner do nearly all of the work. With several GPUs they get whole ones, and the other stages share one.
"""

import json
import math
import os
import subprocess
import sys
from collections import Counter
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import yaml

from aiprod_capacity.cards import OFFLOADED, CardKind
from aiprod_capacity.placed_stages import weight_bytes
from aiprod_cli.server_setup import CONFIG, ServerError
from aiprod_components.families.options import FLOAT8, GROUP, IN_FLOAT8, PRODUCTS
from aiprod_components.stages import stages_of
from deployments.config.defaults import MOST_TOGETHER
from deployments.config.settings import FamilyArgs

GUIDED_RATIO, DISTILLED_RATIO = 8, 0.5  # denoisers that keep one refiner busy, computed in docs/ltx2.md
WORKING = 0.05  # of a GPU's memory is left for what stages compute, where that is not known
NOTHING: Mapping[str, float] = {}
SAMPLING = ("denoiser", "refiner")  # the stages whose memory grows with their batch
BLIND_BATCH = 2  # on a shared GPU that the weights fill by half at most, where it is not known what stages need besides
BATCH_SLOTS = MOST_TOGETHER + 2  # a full batch, while one job is encoded and one decoded

# What families that can offload do about memory, the fastest first.
SAVINGS: tuple[Mapping[str, str], ...] = ({}, {"precision": FLOAT8}, {"offload": GROUP})

# Asked in a process of its own, since torch and CUDA would stay in this one for as long as the server runs.
FIND_CARDS = """
import json, torch
cards = [torch.cuda.get_device_properties(number) for number in range(torch.cuda.device_count())]
print(json.dumps([[card.name, card.total_memory] for card in cards]))
"""


@dataclass(frozen=True)
class MadeConfig:
    """A serve config, and a sentence on how it uses the machine."""

    config: dict[str, Any]
    summary: str

    def write(self, path: Path) -> None:
        text = yaml.safe_dump(self.config, sort_keys=False, allow_unicode=True, width=140)
        path.write_text(f"# Made by `aiprod serve --model`: {self.summary}\n#   aiprod serve --config {path}\n{text}", encoding="utf-8")


def find_cards() -> list[CardKind]:
    """Return the GPUs that torch can use here."""
    asked = subprocess.run([sys.executable, "-c", FIND_CARDS], capture_output=True, text=True, check=False)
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
) -> MadeConfig:
    """Make a config. `sizes` is what the weights of stages take and `working` what they need besides, in bytes, where that is rehearsed.

    `more` are other args of the family, which no saving overrides. Raises AiprodError for weights that cannot be served, and ServerError
    if they do not fit the cards.
    """
    args = {"name": model} | ({} if weights is None else {"weights": _absolute(weights)}) | dict(more)
    family = FamilyArgs.model_validate(args).make()
    stages = stages_of(family)
    options, whole, stepped, batch = {}, {}, [], MOST_TOGETHER
    if cards:
        weights_of = {stage: sizes.get(stage) or weight_bytes(family, stage) for stage in stages if stage not in family.missing_weights}
        in_float8 = family.float8_shares
        known = {"is_distilled": family.is_distilled, "saves_memory": family.options.can_offload or "offload" in more}
        barred = [name for name in ("precision", "offload") if name in more and more[name] not in (FLOAT8, PRODUCTS, GROUP)]
        options, whole = place_stages(weights_of, cards, working=working, in_float8=in_float8, barred=barred, **known)
        stepped = [stage for stage in weights_of if family.architecture.stages[stage].batches]
        sharing = {stage: size for stage, size in weights_of.items() if stage not in whole}
        batch = choose_shared_batch(sharing, cards, options, working, in_float8=in_float8)
    config = yaml.safe_load(CONFIG.read_text(encoding="utf-8"))
    served, api = config["applications"]
    options = {name: value for name, value in options.items() if name not in more}
    args |= options
    threads = max(1, min(8, cpus // 2)) if cards else cpus
    shared = [stage for stage in stages if stage not in whole]
    served |= {
        "name": model,
        "args": args,
        "deployments": [
            *(_stage(stage, whole.get(stage), threads=threads, sharing=len(shared) if cards else 0) for stage in stages),
            next(each for each in served["deployments"] if each["name"] == "family"),
        ],
    }
    slots = max(2 + 2 * sum(whole.values()), BATCH_SLOTS if stepped else 0)
    for each in served["deployments"]:
        # Several replicas keep the default: a call that one has accepted cannot move to another that becomes free.
        if each["name"] in stepped and each["num_replicas"] == 1:
            each["max_ongoing_requests"] = slots
            if each["name"] in shared and batch < MOST_TOGETHER:
                each["user_config"]["batch"] = batch
    api["args"] = {"families": [dict(args)]}
    dispatcher = next(each for each in api["deployments"] if each["name"] == "dispatcher")
    dispatcher["user_config"] = {**dispatcher["user_config"], "slots": slots}
    return MadeConfig(config, _summary(cards, options, whole))


def _stage(name: str, replicas: int | None, *, threads: int, sharing: int) -> dict[str, Any]:
    """Describe a stage with `replicas` whole GPUs, or one replica beside the others that share a GPU (0: there is none)."""
    gpus = {} if not sharing and replicas is None else {"num_gpus": 1 if replicas else math.floor(1000 / sharing) / 1000}
    # CPUs are not what limits these stages; small shares let them start on any machine.
    return {
        "name": name,
        "num_replicas": replicas or 1,
        "user_config": {"threads": threads},
        "ray_actor_options": {"num_cpus": 0.05, **gpus},
    }


def place_stages(
    weights: Mapping[str, float],
    cards: Sequence[CardKind],
    *,
    is_distilled: bool,
    saves_memory: bool,
    working: Mapping[str, float] = NOTHING,
    in_float8: Mapping[str, float] = IN_FLOAT8,
    barred: Sequence[str] = (),
) -> tuple[dict[str, str], dict[str, int]]:
    """Return the options with which all weights fit, and how many replicas of which stages have a GPU of their own.

    `weights` are bytes without options, by stage; stages that lack theirs idle, and are left out. `saves_memory`: whether the family has
    these options. `working` is what they need besides, `in_float8` the share of their bytes that float8 leaves. The user has set the
    `barred` options otherwise. Raises ServerError if none helps.
    """
    whole = _whole_cards(len(cards), is_distilled=is_distilled) if "refiner" in weights else {"denoiser": len(cards) - 1}
    whole = {stage: count for stage, count in whole.items() if count}
    smallest = min(cards, key=lambda card: card.memory_gb)
    reserve = 0 if working else WORKING * smallest.memory_gb * 1e9
    groups = [[stage for stage in weights if stage not in whole], *([stage] for stage in whole)]  # that share a GPU
    for options in SAVINGS if saves_memory else SAVINGS[:1]:
        needs = _needs(weights, options, working, in_float8=in_float8)
        fits = all(smallest.fits(sum(needs[stage] for stage in group) + reserve, processes=len(group)) for group in groups)
        if fits and options.keys().isdisjoint(barred):
            return dict(options), whole
    without = "".join(f"leave out --arg {name}, " for name in barred)
    raise ServerError(
        f"the weights have {sum(weights.values()) / 1e9:.0f} GB, for which a GPU of {smallest.memory_gb:.0f} GB is too small; "
        f"{without}hide the GPUs to use the CPU (CUDA_VISIBLE_DEVICES=), or write a config yourself"
    )


def choose_shared_batch(
    weights: Mapping[str, float],
    cards: Sequence[CardKind],
    options: Mapping[str, str],
    working: Mapping[str, float],
    *,
    in_float8: Mapping[str, float] = IN_FLOAT8,
) -> int:
    """Return the largest batch of denoiser and refiner that leaves room for all stages in `weights`, which share a GPU.

    A replica admits requests by the memory that is free at the moment, and keeps what a batch has taken until its last request is
    done. So without a limit a batch could take what the decoder needs meanwhile.
    """
    smallest = min(cards, key=lambda card: card.memory_gb)
    alone = sum(_needs(weights, options, working, in_float8=in_float8).values())
    if not working:
        return BLIND_BATCH if alone <= smallest.memory_gb * 1e9 / 2 else 1
    another = sum(working.get(stage, 0) for stage in SAMPLING if stage in weights)
    batch = MOST_TOGETHER
    while batch > 1 and not smallest.fits(alone + (batch - 1) * another, processes=len(weights)):
        batch //= 2  # a replica tries powers of two
    return batch


def _needs(
    weights: Mapping[str, float], options: Mapping[str, str], working: Mapping[str, float], *, in_float8: Mapping[str, float]
) -> dict[str, float]:
    """Return the bytes that each stage has on its GPU with these options."""
    shares = OFFLOADED if "offload" in options else in_float8 if "precision" in options else NOTHING
    return {stage: size * shares.get(stage, 1) + working.get(stage, 0) for stage, size in weights.items()}


def _whole_cards(cards: int, *, is_distilled: bool) -> dict[str, int]:
    """Return how many GPUs denoisers and refiners have for themselves. One is left for the other stages."""
    if cards < 3:
        return {} if cards < 2 else {"denoiser": 1}
    ratio = DISTILLED_RATIO if is_distilled else GUIDED_RATIO
    refiners = min(max(round((cards - 1) / (1 + ratio)), 1), cards - 2)
    return {"denoiser": cards - 1 - refiners, "refiner": refiners}


def _summary(cards: Sequence[CardKind], options: Mapping[str, str], whole: Mapping[str, int]) -> str:
    if not cards:
        return "no GPU found, every stage runs on the CPU"
    kinds = ", ".join(f"{count} × {name}" for name, count in Counter(card.name for card in cards).items())
    own = [f"{count} {stage}{'s' if count > 1 else ''}" for stage, count in whole.items()]
    places = f"{' and '.join(own)} with a GPU each, the other stages share one" if own else "all stages share it"
    return "; ".join([kinds, places, *(f"{name}: {value}" for name, value in options.items())])


def _absolute(weights: str) -> str:
    return str(Path(weights).absolute()) if Path(weights).exists() else weights
