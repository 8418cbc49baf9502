"""Describe the denoising loops of diffusers' modular pipelines, so that the denoiser can run them one step at a time.

diffusers computes each step, in its method `loop_step`. A `Loop` stands in for the `for` loop around that method.
This module does not import torch.
"""

import copy
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any, Protocol

if TYPE_CHECKING:
    from torch import Tensor

    from aiprod_components.calls import Sample

ByName = Mapping[str, Any]  # values or schedulers, by name
Latents = Mapping[str, "Tensor"]  # the video latents and the audio latents, by the pipeline's names for them


class Loop(Protocol):
    """One kind of denoising loop.

    A "step" is one sampler step. Two parameters recur in the methods:

    - `schedulers` has diffusers' scheduler objects by name.
    - `values` is the pipeline's state: the tensors and settings that the pipeline reads and writes, by name.
    """

    @property
    def latent_names(self) -> Sequence[str]:
        """The names of the latent tensors, which each step changes."""
        ...

    @property
    def scheduler_classes(self) -> Mapping[str, str]:
        """Maps the subfolder of each of the model's schedulers to the name of its class in diffusers."""
        ...

    def levels(self, values: ByName) -> Sequence[Any]:
        """Return the noise level at which each step begins, in the model's own unit."""
        ...

    def arguments(self, values: ByName, step: int) -> ByName:
        """Return the keyword arguments of diffusers' `loop_step` for this step."""
        ...

    def for_call(self, schedulers: ByName, call: "Sample") -> ByName:
        """Copy the model's schedulers, so that a call has its own, with the call's settings."""
        ...

    def for_step(self, schedulers: ByName, step: int) -> ByName:
        """Copy a call's schedulers, and set the copies to take the step with the index `step` next."""
        ...

    def predicted(self, before: Latents, values: ByName, schedulers: ByName, step: int) -> Latents:
        """Return the clean latents that a step has predicted. `before` has the latents before the step, `values` the state after it."""
        ...


@dataclass(frozen=True)
class EulerLoop:
    """A loop of Euler steps along `timesteps`.

    `stepped` maps the name of each latent tensor to the name of the scheduler that steps it. All schedulers have the
    class `scheduler`, which must keep no history between steps.
    """

    scheduler: str
    stepped: Mapping[str, str]

    @property
    def latent_names(self) -> Sequence[str]:
        return tuple(self.stepped)

    @property
    def scheduler_classes(self) -> Mapping[str, str]:
        return dict.fromkeys(self.stepped.values(), self.scheduler)

    def levels(self, values: ByName) -> Sequence[Any]:
        return values["timesteps"]

    def arguments(self, values: ByName, step: int) -> ByName:
        return {"i": step, "t": self.levels(values)[step]}

    def for_call(self, schedulers: ByName, call: "Sample") -> ByName:
        own = copy.deepcopy(schedulers)
        if call.schedule.flow_shift is not None:
            own[self.stepped["latents"]].set_shift(call.schedule.flow_shift)
        return own

    def for_step(self, schedulers: ByName, step: int) -> ByName:
        own = {name: copy.copy(scheduler) for name, scheduler in schedulers.items()}
        for scheduler in own.values():
            scheduler.set_begin_index(step)
        return own

    def predicted(self, before: Latents, values: ByName, schedulers: ByName, step: int) -> Latents:
        clean: dict[str, Tensor] = {}
        for name, part in self.stepped.items():
            level, next_level = schedulers[part].sigmas[step : step + 2].tolist()
            clean[name] = before[name].lerp(values[name], level / (level - next_level))  # the step, on to level 0
        return clean


@dataclass(frozen=True)
class RenoisingLoop:
    """Predicts clean latents at each of `sigmas`, and adds new noise. `predictions` maps each tensor to the name of its prediction."""

    predictions: Mapping[str, str]

    @property
    def latent_names(self) -> Sequence[str]:
        return tuple(self.predictions)

    @property
    def scheduler_classes(self) -> Mapping[str, str]:
        return {}

    def levels(self, values: ByName) -> Sequence[Any]:
        return values["sigmas"][:-1]

    def arguments(self, values: ByName, step: int) -> ByName:
        return {"i": step, "sigma": self.levels(values)[step]}

    def for_call(self, schedulers: ByName, call: "Sample") -> ByName:
        return {}

    def for_step(self, schedulers: ByName, step: int) -> ByName:
        return {}

    def predicted(self, before: Latents, values: ByName, schedulers: ByName, step: int) -> Latents:
        return {name: values[prediction] for name, prediction in self.predictions.items()}
