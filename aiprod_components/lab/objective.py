"""What the miniature's recipes have in common: recipe -> a network and its loss -> the training loop -> weights"""

import random
import re
from copy import deepcopy
from pathlib import Path
from typing import Any, Generic, Literal, TypeVar

import torch
from pydantic import Field, PositiveInt
from torch import Tensor, nn

from aiprod_components.lab.optimizer import MatrixOptimizer
from aiprod_components.models.checkpoint import load_model, save_model
from aiprod_components.models.lora import Lora, save_lora
from aiprod_components.training.precision import autocast, fastest_dtype
from aiprod_components.training.tuning.loop import Figures, Loop, Loss, Schedule, read_checkpoint, step_rng
from aiprod_components.written_values import Strict


class RecipeSchedule(Schedule):
    """`share` is how far the result moves from the initial weights to the trained ones.

    A short run on new data forgets what the network knew; weights in between keep most of both (Wortsman et al. 2022).
    """

    weight_decay: float = 0.01
    share: float = Field(default=1.0, gt=0, le=1)


class BaseRecipe(Strict):
    """Fields of every recipe that is trained. `seed` determines the data and the noise of all steps."""

    component: Any  # each recipe says which
    schedule: RecipeSchedule
    seed: int = 0
    threads: PositiveInt = 2
    device: str = "cpu"
    precision: Literal["fastest", "bfloat16", "float32"] = "fastest"  # measured when a run begins; a resumed run keeps its own


R = TypeVar("R", bound=BaseRecipe)
M = TypeVar("M", bound=nn.Module)


class Objective(Generic[R, M]):
    """A network, the loss of each step, and where the result goes. `output` is the folder of all weights."""

    model: M

    def __init__(self, recipe: R, *, output: Path) -> None:
        self.recipe, self.output, self.device = recipe, output, torch.device(recipe.device)
        torch.set_num_threads(recipe.threads)
        torch.manual_seed(recipe.seed)

    def loss(self, step: int) -> dict[str, Tensor]:
        """Return the figures of a step: `loss` is minimized, all are logged."""
        raise NotImplementedError

    def held_out(self) -> dict[str, Tensor]:
        """Return figures on held-out data, if there is some. Called at every checkpoint, without gradients, on the averaged weights."""
        return {}

    def finish(self) -> None:
        """Write the weights where the family finds them. Called without gradients, on the averaged weights."""
        save_model(self.model, self.output / self.recipe.component, dtype=torch.float16)

    def rng(self, step: int) -> random.Random:
        return step_rng(self.recipe.seed, step)

    def begin(self, model: Any, component: str | None) -> None:
        """Take this network to train, with the weights of a component if one is named."""
        self.model = model
        if component is not None:
            model.load_state_dict(load_model(type(model), type(model.config), self.output / component).state_dict())

    def write_lora(self, lora: Lora, **header: str) -> None:
        save_lora(lora, self.output / "loras" / f"{lora.name}.safetensors", metadata={"family": "miniature", **header})

    def train(self, folder: Path) -> None:
        """Train to the last step, from where the run in `folder` was, and write the result."""
        folder.mkdir(parents=True, exist_ok=True)
        recipe, model, state = self.recipe, self.model.to(self.device), read_checkpoint(folder)
        if state:
            dtype, start = state.get("dtype", torch.bfloat16), _renamed(state["start"])
        else:
            dtype = fastest_dtype(recipe.device) if recipe.precision == "fastest" else getattr(torch, recipe.precision)
            start = deepcopy(model.state_dict())  # kept, since a run may overwrite the weights that it started from
        optimizer = MatrixOptimizer(model, weight_decay=recipe.schedule.weight_decay, dtype=dtype)
        loop = Loop(model, self._loss, optimizer, recipe.schedule, folder, self.device, dtype, kept={"dtype": dtype, "start": start})
        if "model" in state:  # the other layout of checkpoints, with averages by name
            average = _renamed(state["average"])
            state |= {"trained": _renamed(state["model"]), "averages": [average[name] for name, _ in model.named_parameters()]}
        if state:
            loop.resume(state)

        def evaluate(step: int, _: Figures | None) -> None:
            if step == loop.saved_step:
                with loop.averaged(), torch.no_grad(), autocast(recipe.device, dtype):
                    if figures := self.held_out():
                        loop.log({name: value.item() for name, value in figures.items()})

        loop.run(watch=evaluate)
        with loop.averaged(), torch.no_grad():
            for name, parameter in model.named_parameters():
                parameter.copy_(torch.lerp(start[name].to(self.device), parameter, recipe.schedule.share))
            self.finish()

    def _loss(self, step: int) -> Loss:
        figures = self.loss(step)
        return Loss(figures["loss"], figures)


def _renamed(weights: dict[str, Tensor]) -> dict[str, Tensor]:
    """Return a checkpoint's weights by the names of `Adapters`, where it has a LoRA's factors inside the layers that they change."""

    def rename(name: str) -> str:
        if match := re.fullmatch(r"(.+)\.(parametrizations\.weight\.0|moves)\.(down|up)", name):
            return f"{'moves' if match[2] == 'moves' else 'lora'}.layers.{match[1].replace('.', '/')}.{match[3]}"
        return name.replace(".parametrizations.weight.original", ".weight")

    return {rename(name): weight for name, weight in weights.items()}
