"""Run the training loop of all trainers: gradient accumulation, optimizer steps, EMA weights, the log and checkpoints.

A step's batches and random numbers depend only on the step's number and on the recipe, which is the run's settings.
So a resumed run gives the same result as an uninterrupted one.
If a step's loss is not finite, or its video clips cannot be read, the step is skipped and the weights stay unchanged.
"""

import json
import logging
import math
import random
import time
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path
from statistics import fmean
from typing import Any, NamedTuple

import torch
from pydantic import PositiveFloat, PositiveInt
from torch import Tensor, nn
from torch.optim.swa_utils import get_ema_multi_avg_fn

from aiprod.training.engine.checkpoints import (
    SHARD_DIGESTS,
    drop_damaged,
    hash_shard,
    read_frozen,
    shards_folder_name,
    write_checkpoint,
    write_frozen,
)
from aiprod.training.engine.cpu_offload import MasterWeights
from aiprod.training.engine.precision import autocast
from aiprod.training.engine.ranks import (
    Gradients,
    all_gather_items,
    broadcast_decision,
    gather_full_tensor,
    is_rank_zero,
    is_sharded,
    own_shard,
    sharded_like,
    wait_for_all,
    without_shards,
)
from aiprod.training.engine.skipped_steps import SkippedSteps, SkipReason
from aiprod_components.errors import InvalidMediaError
from aiprod_components.files.presence import is_file
from aiprod_components.files.user_files import write_file
from aiprod_components.files.written_values import Strict

logger = logging.getLogger(__name__)

LOG_EVERY = 10  # steps between two lines of the log
LOG_FILE = "log.jsonl"

StepMetrics = dict[str, float]  # metrics by name, such as the loss


class Schedule(Strict):
    """Configures a run's length, learning rate, gradient clipping, EMA and checkpoint interval."""

    steps: PositiveInt
    learning_rate: PositiveFloat
    warmup: float = 0.05  # fraction of the steps
    hold: float = 0.0  # the rate begins to fall after this fraction of the steps, and not before the warm-up has ended
    gradient_clip: PositiveFloat = 1.0  # max norm of the gradient
    ema_decay: float = 0.999
    checkpoint_every_seconds: PositiveFloat = 180

    def rate_at(self, step: int) -> float:
        """Return the learning rate of a step: linear warm-up, the peak until `hold`, then half a cosine down to a hundredth of the peak."""
        progress = (step + 1) / self.steps
        if progress < self.warmup:
            return self.learning_rate * progress / self.warmup
        decay_start = max(self.warmup, self.hold)
        decay_progress = max(progress - decay_start, 0.0) / (1 - decay_start)
        cosine = math.cos(math.pi * decay_progress)  # falls from 1 to -1
        fraction_of_peak = 0.01 + 0.99 * 0.5 * (1 + cosine)  # falls from 1 to 0.01
        return self.learning_rate * fraction_of_peak


class BatchLoss(NamedTuple):
    """Holds the loss of one batch."""

    value: Tensor  # this rank's contribution to the loss that is minimized
    metrics: Mapping[str, Tensor]  # metrics to log
    clips: tuple[str, ...] = ()  # names of the batch's clips, for warnings


class _Batch(NamedTuple):
    """Holds one rank's result for one batch of a step."""

    metrics: StepMetrics  # metrics to log
    clips: tuple[str, ...]
    error: str | None  # why the step must be skipped, or None
    has_unreadable_clip: bool = False  # a clip could not be decoded


@dataclass(frozen=True)
class Observer:
    """Holds the loop's callbacks: `warn` for skipped steps and damaged checkpoints, and `track` for each step's logged metrics."""

    warn: Callable[[str], None] = logger.warning
    track: Callable[[int, StepMetrics], None] = lambda step, metrics: None


@dataclass
class Loop:
    """Trains the parameters of `trained`, and maintains their exponential moving average (EMA).

    With `masters` (CPU offloading), the optimizer, the gradients and the EMA use the master copies in RAM.
    Checkpoints are the same either way.

    The parameters named in `frozen` are not averaged. They are saved once, because the run may overwrite the file
    that they were loaded from.
    """

    trained: nn.Module
    loss: Callable[[int], BatchLoss]
    optimizer: torch.optim.Optimizer
    schedule: Schedule
    folder: Path
    device: torch.device
    dtype: torch.dtype
    fills_gradients: bool = False  # give unused parameters a zero gradient, as FSDP always does
    extra_state: Mapping[str, Any] = field(default_factory=dict[str, Any])  # the caller's own entries in each checkpoint
    accumulation: int = 1  # batches per step; `loss` is called with each batch's number, counted over the whole run
    masters: MasterWeights | None = None
    frozen: Collection[str] = ()
    divides_batches: bool = False  # whether ranks take different batches; otherwise each computes its part of the same batch
    observer: Observer = field(default_factory=Observer)

    def __post_init__(self) -> None:
        self.step = self.saved_step = 0
        self._parameters = [parameter for name, parameter in self.trained.named_parameters() if name not in self.frozen]
        self._optimized = [(self.masters or {}).get(parameter, parameter) for parameter in self._parameters]
        self._averages = [parameter.detach().clone() for parameter in self._optimized]
        self._has_saved_frozen = False
        self.connect()

    def connect(self) -> None:
        """Set up the all-reduce of gradients. Moving the trained weights on any rank undoes this, so all ranks must call it again."""
        self._gradients = Gradients(self.trained)

    def _update_averages(self) -> None:
        # The average adapts quickly at first; otherwise a short run would mostly average its start.
        update = get_ema_multi_avg_fn(min(self.schedule.ema_decay, (1 + self.step) / (10 + self.step)))
        update(self._averages, [parameter.detach() for parameter in self._optimized], self.step)

    def run(self, *, watch: Callable[[int, StepMetrics | None], None]) -> None:
        """Take all steps that are left. After each, `watch` is told its number, and now and then the metrics that were logged."""
        saved = time.monotonic()
        recent = list[StepMetrics]()
        resumed = {"resumed_from": self.step} if self.step else {}  # for the first line that is logged
        skipped = SkippedSteps(self.schedule.steps)
        if not self.step and is_rank_zero():
            (self.folder / LOG_FILE).unlink(missing_ok=True)  # of a start that ended before its first checkpoint
        while self.step < self.schedule.steps:
            began = time.monotonic()
            outcome = self._take_step()
            self.step += 1
            if isinstance(outcome, SkipReason):
                self._append({"skipped": outcome.reason, "clips": outcome.clips})
                self.observer.warn(skipped.add(self.step, outcome))
            else:
                recent.append(outcome | {"seconds": time.monotonic() - began})
            metrics = None
            is_last = self.step == self.schedule.steps
            if recent and (self.step % LOG_EVERY == 0 or is_last):
                metrics = _means(recent)
                self.log(metrics, **resumed)
                recent = []
                resumed = {}
            if broadcast_decision(time.monotonic() - saved > self.schedule.checkpoint_every_seconds, device=self.device) or is_last:
                self._save()
                saved = time.monotonic()
                self.saved_step = self.step
            watch(self.step, metrics)

    def _take_step(self) -> StepMetrics | SkipReason:
        batches = all_gather_items(self._accumulate())
        if self.masters is not None:
            self.masters.collect()
        for parameter in self._optimized if self.fills_gradients else ():
            if parameter.requires_grad and parameter.grad is None:
                parameter.grad = torch.zeros_like(parameter)
        norm = gather_full_tensor(nn.utils.get_total_norm([parameter.grad for parameter in self._optimized if parameter.grad is not None]))
        if (error := _find_error(batches, norm)) is not None:
            self.optimizer.zero_grad()
            return error
        nn.utils.clip_grads_with_norm_(self._optimized, self.schedule.gradient_clip, norm)
        rate = self.schedule.rate_at(self.step)
        for group in self.optimizer.param_groups:
            group["lr"] = rate
        self.optimizer.step()
        self.optimizer.zero_grad()
        self._update_averages()
        if self.masters is not None:
            self.masters.upload()
        return _means([batch.metrics for batch in batches]) | {"gradient_norm": norm.item(), "learning_rate": rate}

    def batches_left(self) -> Iterator[int]:
        """Return the numbers with which this rank will call `loss`."""
        return (number for step in range(self.step, self.schedule.steps) for number in self._batches_of(step))

    def _batches_of(self, step: int) -> Sequence[int]:
        numbers = range(step * self.accumulation, (step + 1) * self.accumulation)
        return own_shard(numbers) if self.divides_batches else numbers

    def _accumulate(self) -> list[_Batch]:
        """Add up the gradients of this rank's batches of the step."""
        own = self._batches_of(self.step)
        losses = list[BatchLoss]()
        unread = list[_Batch]()

        def compute(number: int) -> Tensor:
            try:
                with autocast(self.device.type, self.dtype):
                    loss = self.loss(number)
            except InvalidMediaError as error:
                unread.append(_Batch({}, (error.field,) if error.field else (), error.problem, has_unreadable_clip=True))
                return self._no_loss()
            losses.append(BatchLoss(loss.value.detach(), {name: value.detach() for name, value in loss.metrics.items()}, loss.clips))
            return loss.value / self.accumulation

        for number in own:
            self._gradients.add(partial(compute, number), is_last=number == own[-1])
        if not own:
            self._gradients.add(self._no_loss, is_last=True)
        # Only now, since reading a number waits for the device.
        return [*map(_read_batch, losses), *unread]

    def _no_loss(self) -> Tensor:
        """Return a zero whose backward pass takes part in the exchange of gradients, for which the other ranks wait."""
        return 0 * next(parameter for parameter in self._parameters if parameter.requires_grad).sum()

    @contextmanager
    def averaged(self) -> Iterator[None]:
        """Swap the EMA weights, which are the result, into the trained module inside the block."""
        self._exchange()
        try:
            yield
        finally:
            self._exchange()

    @torch.no_grad()
    def _exchange(self) -> None:
        for parameter, average in zip(self._parameters, self._averages, strict=True):
            own = parameter.clone()
            parameter.copy_(average)
            average.copy_(own)

    def log(self, metrics: StepMetrics, **counts: int) -> None:
        self._append(counts | {name: float(f"{value:.5g}") for name, value in metrics.items()})
        self.observer.track(self.step, metrics)

    def _append(self, record: Mapping[str, Any]) -> None:
        if is_rank_zero():
            with (self.folder / LOG_FILE).open("a") as log:
                log.write(json.dumps({"step": self.step, **record}) + "\n")

    def _save(self) -> None:
        """Write everything that the next step needs; a crash while writing leaves the checkpoint before.

        Each rank writes its own shards, into a folder that the checkpoint names.
        """
        weights = self.trained.state_dict()
        frozen = {name: weights.pop(name) for name in self.frozen}
        if frozen and not self._has_saved_frozen and is_rank_zero():
            write_frozen(frozen, self.folder)
            self._has_saved_frozen = True
        optimizer = self.optimizer.state_dict()
        state: dict[str, Any] = {"step": self.step, "trained": weights, "averages": self._averages, "optimizer": optimizer}
        shards = shards_folder_name(self.step) if any(map(is_sharded, self._averages)) else None
        if shards is not None:
            from torch.distributed.checkpoint.state_dict_saver import save

            save(_tensors_of(state), checkpoint_id=self.folder / shards)
            files = own_shard(sorted((self.folder / shards).iterdir()))  # PyTorch compares no checksums when it loads them
            state[SHARD_DIGESTS] = dict(all_gather_items([(file.name, hash_shard(file)) for file in files]))
        if is_rank_zero():
            write_checkpoint({**without_shards(state), "shards": shards, **self.extra_state}, self.folder, after_step=self.saved_step)

    @torch.no_grad()
    def resume(self, state: dict[str, Any]) -> None:
        """Go on from a checkpoint, which any number of ranks may have written."""
        self.step = self.saved_step = state["step"]
        own = self.trained.state_dict()
        if len(state["averages"]) > len(self._averages):  # a checkpoint that has the frozen weights and their averages
            names = (name for name, _ in self.trained.named_parameters())
            state["averages"] = [saved for name, saved in zip(names, state["averages"], strict=True) if name not in self.frozen]
        elif self.frozen:
            state["trained"] |= self._read_frozen()
        state["trained"] = {name: sharded_like(saved, own[name]) for name, saved in state["trained"].items()}
        state["averages"] = [sharded_like(saved, like) for saved, like in zip(state["averages"], self._parameters, strict=True)]
        for index, moments in state["optimizer"].get("state", {}).items():
            moments.update({name: sharded_like(saved, self._parameters[index]) for name, saved in moments.items()})
        if state.get("shards"):
            from torch.distributed.checkpoint.state_dict_loader import load

            load(_tensors_of(state), checkpoint_id=self.folder / state["shards"])
        self.trained.load_state_dict(state["trained"])
        self.optimizer.load_state_dict(state["optimizer"])
        if self.masters is not None:
            self.masters.download()
        for average, saved in zip(self._averages, state["averages"], strict=True):
            average.copy_(saved)
        wait_for_all()  # all ranks have read the checkpoint
        if is_rank_zero():
            drop_damaged(self.folder, warn=self.observer.warn)
            records = [record for record in read_log(self.folder / LOG_FILE) if record["step"] <= self.step]
            write_file(self.folder / LOG_FILE, "".join(json.dumps(record) + "\n" for record in records))

    def _read_frozen(self) -> dict[str, Tensor]:
        """Return the frozen weights that the run began with, or the module's own where their file is missing or damaged."""
        saved = read_frozen(self.folder)
        self._has_saved_frozen = saved is not None
        return saved or {name: weight for name, weight in self.trained.state_dict().items() if name in self.frozen}


def read_log(log: Path) -> list[dict[str, Any]]:
    """Return the records of a log, without lines that a crash has damaged."""
    records: list[dict[str, Any]] = []
    for line in log.read_bytes().splitlines() if is_file(log) else ():
        with suppress(ValueError):
            records.append(json.loads(line))
    return records


def _read_batch(loss: BatchLoss) -> _Batch:
    metrics = {name: value.item() for name, value in loss.metrics.items()}
    return _Batch(metrics, loss.clips, None if loss.value.isfinite() else "its loss is not finite")


def _find_error(batches: Sequence[_Batch], norm: Tensor) -> SkipReason | None:
    failed = [batch for batch in batches if batch.error is not None]
    if not failed and norm.isfinite():
        return None
    clips = tuple(dict.fromkeys(clip for batch in failed or batches for clip in batch.clips))
    reason = next((batch.error for batch in failed), None) or "its gradient is not finite"
    return SkipReason(reason, clips, has_unreadable_clip=any(batch.has_unreadable_clip for batch in failed))


def _means(metrics: Sequence[StepMetrics]) -> StepMetrics:
    return {name: fmean(each[name] for each in metrics) for name in metrics[0]}


def _tensors_of(state: Mapping[str, Any]) -> dict[str, Any]:
    return {"trained": state["trained"], "averages": state["averages"], "moments": state["optimizer"]["state"]}


def step_rng(seed: int, step: int) -> random.Random:
    """Return the random numbers of one training step."""
    return random.Random(seed * 1_000_003 + step)
