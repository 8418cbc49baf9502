"""The family `simulated`: distilled LTX-2's requests and plans, with stages that wait as long as a GPU would compute.

`AIPROD_ARCHITECTURE` names this record to a server. The family's `weights` are a folder with the planner's `times.yaml`, in which the
stages also note their work. Tensors and videos are tiny, whatever was asked for. The denoiser can have ranks.
"""

import json
import time
from collections.abc import Hashable, Sequence
from dataclasses import asdict, dataclass, fields, replace
from functools import cached_property, partial
from pathlib import Path
from typing import Any

import torch

from aiprod.capacity.simulation.graph import sampling_of
from aiprod.capacity.timing.times import Times
from aiprod_components.architectures import family_without_weights
from aiprod_components.calls import DecodeVideo
from aiprod_components.families.architecture import Architecture, Lazy, StageCode
from aiprod_components.families.base import Family
from aiprod_components.families.options import Options
from aiprod_components.files.written_values import read_model
from aiprod_components.media.output.encode import encode_chunks
from aiprod_components.plan import Call
from aiprod_components.stages.base import Progress
from aiprod_components.stages.distributed.rank_group import Ranks, SamplerOnRanks
from aiprod_components.stages.distributed.subgroups import computing_subgroup
from aiprod_components.tensors import Latents
from aiprod_components.values import Video

NAME, RECORD = "simulated", f"{__name__}:ARCHITECTURE"
TIMES, WORK = "times.yaml", "work.jsonl"
ONE_GPU_STEP, EIGHT_GPUS_STEP = 5.18, 0.75  # seconds of Wan 14B at 480p on H100s, by LightX2V's README
UNSHARED = (8 * EIGHT_GPUS_STEP / ONE_GPU_STEP - 1) / 7  # of a step, by Amdahl's law
STATE_BYTES = 63e6  # of that model's state between two steps (computed)


@dataclass(frozen=True)
class Wait:
    """A stage has waited for `seconds` from `began` on, for a whole call or a sampler step of so many `units` of work."""

    stage: str
    began: float
    seconds: float
    units: float

    @property
    def ended(self) -> float:
        return self.began + self.seconds


def take_waits(folder: Path) -> list[Wait]:
    """Return what the stages have noted since the last call."""
    lines = (folder / WORK).read_text().splitlines()
    (folder / WORK).unlink()
    return [Wait(**json.loads(line)) for line in lines]


class Waiting:
    """A stage that waits for whole calls."""

    def __init__(self, family: Family, *, device: torch.device) -> None:
        assert family.weights is not None
        self._grid, self._folder = family.grid, family.weights
        self._times = read_model(self._folder / TIMES, Times)

    def run(self, call: Call[Any], progress: Progress) -> Latents | Video:
        self._wait(call, share=1.0)
        return Video(self._file, call.video, NAME) if isinstance(call, DecodeVideo) else Latents(torch.zeros(1, 1, 1, 1, 1))

    def _wait(self, call: Call[Any], *, share: float) -> None:
        units = self._units(call)
        wait = Wait(call.stage, time.time(), share * self._times.of(NAME, call.stage).seconds(units), share * units)
        with (self._folder / WORK).open("a") as file:
            file.write(json.dumps(asdict(wait)) + "\n")
        time.sleep(max(wait.ended - time.time(), 0.0))

    def _units(self, call: Call[Any]) -> float:
        work = call.work(self._grid)
        return call.token_cost * work.network_calls * work.tokens

    @cached_property
    def _file(self) -> bytes:
        return encode_chunks([torch.zeros(1, 1, 16, 16, 3, dtype=torch.uint8)], frame_rate=24.0)


@dataclass(frozen=True)
class State:
    call: Call[Any]
    total: int
    done: int = 0
    rows: int = 1
    carried: torch.Tensor | None = None


class WaitingInSteps(Waiting):
    """A stage that waits for each sampler step. A batch gains nothing, as with videos that fill a card."""

    def start(self, call: Call[Any]) -> State:
        return State(call, sampling_of(call)[0])

    def kind(self, state: State) -> Hashable:
        return sampling_of(state.call)[1]

    def step(self, states: Sequence[State]) -> list[State]:
        for state in states:
            self._wait(state.call, share=1 / state.total)
        return [replace(state, done=state.done + 1) for state in states]

    def finish(self, state: State) -> Latents:
        return Latents(torch.zeros(1, 1, 1, 1, 1))

    def save_checkpoint(self, state: State) -> None:
        return None

    def resume(self, state: State, checkpoint: object) -> State:
        return state

    def preview(self, before: State, after: State) -> None:
        return None


class WaitingRank(WaitingInSteps):
    """A rank that waits for its part of each step, and notes it."""

    def __init__(self, family: Family, device: torch.device) -> None:
        super().__init__(family, device=device)

    def share(self, group: object) -> None:
        pass

    def _wait(self, call: Call[Any], *, share: float) -> None:
        ranks = 1 if (subgroup := computing_subgroup()) is None else subgroup.group.size()
        super()._wait(call, share=share * (UNSHARED + (1 - UNSHARED) / ranks))

    def without_step_inputs(self, state: State) -> State:
        return state


class WaitingOnRanks(WaitingInSteps, SamplerOnRanks):
    """A sampling stage that may have ranks. Their states take as long to travel, beside a step, as the true model's."""

    def __init__(self, family: Family, *, device: torch.device, ranks: Ranks | None = None) -> None:
        super().__init__(family, device=device)
        self._build_on_ranks(partial(WaitingRank, family), ranks, device=device)

    def start(self, call: Call[Any]) -> State:
        state = super().start(call)
        if self._ranks is None:
            return state
        step_seconds = self._times.of(NAME, call.stage).seconds(self._units(call)) / state.total
        return replace(state, carried=torch.zeros(round(STATE_BYTES * step_seconds / ONE_GPU_STEP), dtype=torch.uint8))

    def step(self, states: Sequence[State]) -> list[State]:
        self._call_ranks("step", [replace(state, carried=None) for state in states])  # the whole group's stays on the first card
        return [replace(state, done=state.done + 1) for state in states]


STAGES = {
    "text_encoder": Waiting,
    "denoiser": WaitingOnRanks,
    "upsampler": Waiting,
    "refiner": WaitingInSteps,
    "audio_decoder": Waiting,
    "vae_decoder": Waiting,
}
ARCHITECTURE = Architecture[Family](
    name=NAME,
    names=(NAME,),
    options=Options,
    make=Lazy(f"{__name__}:make"),
    stages={name: StageCode(code, can_shard=code is WaitingOnRanks) for name, code in STAGES.items()},
    pipelines=("distilled", "ti2vid_one_stage"),
)


@dataclass(frozen=True, kw_only=True)
class SimulatedFamily(Family):
    architecture = ARCHITECTURE

    @cached_property
    def fingerprint(self) -> str:
        return NAME

    @cached_property
    def missing_weights(self) -> dict[str, str]:
        return {}


def real_family() -> Family:
    """Return the model that is simulated."""
    family = family_without_weights("ltx2", hint="2.3 distilled")
    assert family is not None
    return family


def make(name: str, weights: str, options: Options) -> Family:
    real = real_family()
    own: dict[str, Any] = {"name": name, "title": "LTX-2 on simulated cards", "weights": Path(weights), "options": options}
    return SimulatedFamily(**{each.name: getattr(real, each.name) for each in fields(Family)} | own)
