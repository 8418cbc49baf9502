"""Take the steps of a run, and go on after a crash as if there had been none.

The first number that is not finite stops the run and names the clips.
"""

import json
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import torch
from torch import Tensor, nn

from aiprod_components.errors import NumericalError
from aiprod_components.training.config import Schedule
from aiprod_components.training.optimizer import Muon
from aiprod_components.training.precision import autocast
from aiprod_components.training.trainer import learning_rate
from aiprod_components.training.tuning.flow import Flow
from aiprod_components.training.tuning.ranks import add_up, decide, divided_like, gathered, is_first
from aiprod_components.training.tuning.recipe import TuningRecipe

LOG_EVERY = 10  # steps
CHECKPOINT, LOG = "checkpoint.pt", "log.jsonl"

Figures = dict[str, float]


class Loop:
    """Trains the parameters of `trained`, and keeps their moving average."""

    def __init__(self, recipe: TuningRecipe, flow: Flow, trained: nn.Module, *, folder: Path) -> None:
        self._recipe, self._flow, self._trained, self._folder = recipe, flow, trained, folder
        self._parameters = list(trained.parameters())  # frozen ones too: checkpoints know parameters by their place here
        self._averages = [parameter.detach().clone() for parameter in self._parameters]
        self._optimizer = _make_optimizer(recipe, self._parameters)
        self._schedule = Schedule(steps=recipe.steps, learning_rate=recipe.learning_rate, warmup=recipe.warmup)
        self.step = 0

    def resume(self) -> None:
        """Go on from the last checkpoint, if there is one."""
        if not (self._folder / CHECKPOINT).is_file():
            return
        state = torch.load(self._folder / CHECKPOINT, map_location="cpu", mmap=self._recipe.divided, weights_only=True)
        self.step = state["step"]
        parts = self._trained.state_dict()
        self._trained.load_state_dict({name: divided_like(whole, parts[name]) for name, whole in state["trained"].items()})
        self._averages = [
            divided_like(whole, like).to(like.device) for whole, like in zip(state["averages"], self._parameters, strict=True)
        ]
        for index, moments in state["optimizer"]["state"].items():
            moments.update({name: divided_like(whole, self._parameters[index]) for name, whole in moments.items()})
        self._optimizer.load_state_dict(state["optimizer"])
        if not is_first():
            return
        log = self._folder / LOG
        lines = log.read_text().splitlines(keepends=True) if log.is_file() else []
        log.write_text("".join(line for line in lines if line.endswith("\n") and json.loads(line)["step"] <= self.step))

    def run(self, *, watch: Callable[[int, Figures | None], None]) -> None:
        """Take all steps that are left. After each, `watch` is told its number, and now and then the figures that were logged."""
        saved = time.monotonic()
        recent = list[Figures]()
        while self.step < self._recipe.steps:
            began = time.monotonic()
            recent.append(self._take_step() | {"seconds": time.monotonic() - began})
            self.step += 1
            figures = None
            if self.step % LOG_EVERY == 0 or self.step == self._recipe.steps:
                figures = {name: sum(each[name] for each in recent) / len(recent) for name in recent[0]}
                self.log(figures)
                recent.clear()
            is_due = time.monotonic() - saved > self._recipe.save_every_seconds
            if decide(is_due, device=torch.device(self._recipe.device)) or self.step == self._recipe.steps:
                self.save()
                saved = time.monotonic()
            watch(self.step, figures)

    @contextmanager
    def averaged(self) -> Iterator[None]:
        """Let the trained module have the averages, which are the result, instead of its own last state."""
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

    def log(self, figures: Mapping[str, Any]) -> None:
        if not is_first():
            return
        with (self._folder / LOG).open("a") as log:
            log.write(json.dumps({"step": self.step, **{name: _rounded(value) for name, value in figures.items()}}) + "\n")

    def _take_step(self) -> Figures:
        device = torch.device(self._recipe.device)
        with autocast(device.type, getattr(torch, self._recipe.precision)):
            errors = self._flow.errors(self.step)
        of_clips = errors.of_all_ranks()
        _check_finite(of_clips, of_clips, errors.clips, what="the error")
        errors.loss(of_clips, self._recipe.stress).backward()
        if self._recipe.sound:
            # Silent clips give the sound's layers no gradient, or zeros where weights are divided. The optimizer must treat both alike.
            for parameter in self._parameters:
                if parameter.requires_grad and parameter.grad is None:
                    parameter.grad = torch.zeros_like(parameter)
        gradients = [parameter.grad for parameter in self._parameters if parameter.grad is not None]
        add_up(gradients)
        norm = gathered(nn.utils.get_total_norm(gradients))
        _check_finite(norm, of_clips, errors.clips, what="the gradient")
        nn.utils.clip_grads_with_norm_(self._parameters, self._recipe.gradient_clip, norm)
        rate = learning_rate(self._schedule, step=self.step)
        for group in self._optimizer.param_groups:
            group["lr"] = rate
        self._optimizer.step()
        self._optimizer.zero_grad()
        # The average adapts quickly at first; otherwise a short run would mostly average its start.
        decay = min(self._recipe.ema_decay, (1 + self.step) / (10 + self.step))
        with torch.no_grad():
            for average, parameter in zip(self._averages, self._parameters, strict=True):
                average.lerp_(parameter, 1 - decay)
        return {"loss": of_clips.mean().item(), "gradient_norm": norm.item(), "learning_rate": rate}

    def save(self) -> None:
        """Write everything that the next step needs; a crash while writing leaves the checkpoint before."""
        state = {
            "step": self.step,
            "trained": self._trained.state_dict(),
            "averages": self._averages,
            "optimizer": self._optimizer.state_dict(),
        }
        state = gathered(state, kept=is_first())
        if not is_first():
            return
        partial = self._folder / f"{CHECKPOINT}.partial"
        torch.save(state, partial)
        partial.replace(self._folder / CHECKPOINT)


def _check_finite(numbers: Tensor, of_clips: Tensor, clips: Sequence[str], *, what: str) -> None:
    if numbers.isfinite().all():
        return
    broken = [name for name, error in zip(clips, of_clips, strict=True) if not error.isfinite()] or list(clips)
    raise NumericalError(
        f"{what} of {', '.join(dict.fromkeys(broken))} is not finite; look at these clips, or lower learning_rate. Nothing was written",
        field="data",
    )


def _make_optimizer(recipe: TuningRecipe, parameters: list[nn.Parameter]) -> torch.optim.Optimizer:
    settings: dict[str, Any] = {"lr": recipe.learning_rate, "betas": (0.9, 0.99), "weight_decay": recipe.weight_decay}
    if recipe.optimizer == "muon":
        return Muon(parameters, weight_decay=recipe.weight_decay, dtype=getattr(torch, recipe.precision))
    if recipe.optimizer == "adamw8bit":
        from bitsandbytes.optim import AdamW8bit  # pyright: ignore[reportMissingImports]  # optional

        return AdamW8bit(parameters, **settings)
    return torch.optim.AdamW(parameters, **settings, fused=True)


def _rounded(value: Any) -> Any:
    return float(f"{value:.5g}") if isinstance(value, float) else value
