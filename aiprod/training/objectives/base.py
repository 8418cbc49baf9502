"""Define `Objective`, the base class for training one network, and the base classes of recipes.

A recipe holds the settings of a training run. An objective computes the network's loss, trains it according to the
recipe, resumes from checkpoints, and saves the weights.
"""

import random
import re
from collections.abc import Callable, Iterable, Iterator
from contextlib import AbstractContextManager, contextmanager, nullcontext
from copy import deepcopy
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Literal

import torch
from pydantic import Field, PositiveInt
from torch import Tensor, nn

from aiprod.training.data.prefetcher import Prefetcher
from aiprod.training.engine.checkpoints import read_checkpoint
from aiprod.training.engine.cpu_offload import MasterWeights
from aiprod.training.engine.loop import BatchLoss, Loop, Observer, Schedule, StepMetrics, step_rng
from aiprod.training.engine.matrix_optimizer import MatrixOptimizer
from aiprod.training.engine.precision import autocast, check_precision, fastest_dtype, lacks_bfloat16
from aiprod.training.engine.ranks import broadcast_weights, is_rank_zero, set_threads
from aiprod.training.objectives.sources import NamingSource
from aiprod_components.devices.out_of_memory import is_out_of_memory
from aiprod_components.errors import DeviceMemoryError
from aiprod_components.files.written_values import Strict
from aiprod_components.lora.files import Lora, save_lora
from aiprod_components.models.checkpoint import load_model, save_model


class RecipeSchedule(Schedule):
    """Extends the training schedule with weight decay, and with a blend of the initial and the trained weights.

    The saved weights are initial + `share` * (trained - initial). A short run on new data makes the network forget what
    it knew. Blended weights keep most of the old and of the new abilities (Wortsman et al. 2022).
    """

    weight_decay: float = 0.01
    share: float = Field(default=1.0, gt=0, le=1)


class BaseRecipe(Strict):
    """Holds the fields of every recipe. `seed` determines the data and the noise of all steps.

    A step accumulates the gradients of `accumulation` batches. `checkpointing` recomputes a backbone's blocks in the backward
    pass. `offloaded` keeps the gradients, the optimizer's state, the EMA weights and the checkpointed blocks' inputs in RAM.
    """

    component: Any  # the network's name; each subclass narrows the type
    schedule: RecipeSchedule
    seed: int = 0
    threads: PositiveInt = 2
    device: str = "cpu"
    # "fastest" chooses the dtype that is faster on the device when the run begins. A resumed run keeps that dtype.
    precision: Literal["fastest", "bfloat16", "float32"] = "fastest"
    optimizer: Literal["muon", "adamw"] = "muon"
    accumulation: PositiveInt = 1
    checkpointing: bool = False
    offloaded: bool = False

    @property
    def batches(self) -> int:
        """The number of batches in the whole run."""
        return self.schedule.steps * self.accumulation


@dataclass(frozen=True)
class Workspace:
    """Names an objective's folders."""

    family: str  # the model family's name, which is written into LoRA headers
    weights: Path  # other networks and initial weights are read from here
    output: Path  # the trained weights are written here


class Objective[R: BaseRecipe, M: nn.Module]:
    """Holds a network, computes its loss, and writes the trained weights.

    Several ranks divide the batches of a step among them, and rank 0 writes the result. At each checkpoint, rank 0
    calls `on_checkpoint` with the step, without gradients and with the EMA weights in place. It returns further metrics to log.

    An objective whose batches take much CPU time gets them from its `prefetcher`, with `prefetch_threads` threads.
    The default is no threads, since the miniature's sources use the device.
    """

    model: M
    prefetcher: Prefetcher[Any] | None = None
    prefetch_threads = 0

    def __init__(self, recipe: R, workspace: Workspace) -> None:
        self.recipe = recipe
        self.workspace = workspace
        self.device = torch.device(recipe.device)
        self.on_checkpoint: Callable[[int], StepMetrics] = lambda step: {}
        set_threads(recipe.threads)
        torch.manual_seed(recipe.seed)

    def prepare(self) -> None:
        """Compute what needs no steps. Called without gradients when a run begins, and not when it resumes."""

    def loss(self, step: int) -> dict[str, Tensor]:
        """Return the metrics of a batch: `loss` is minimized, all are logged. With accumulation, `step` counts batches."""
        raise NotImplementedError

    def name_clips(self, step: int) -> tuple[str, ...]:
        """Return the names of a batch's clips, if they have any."""
        source = getattr(self, "source", None)
        return source.name_clips(step, self.rng(step)) if isinstance(source, NamingSource) else ()

    def held_out(self) -> dict[str, Tensor]:
        """Return metrics on held-out data, if there is some. Called at every checkpoint, without gradients, on the averaged weights."""
        return {}

    def finish(self) -> None:
        """Write the weights where the family finds them. Called without gradients, on the averaged weights."""
        save_model(self.model, self.workspace.output / self.recipe.component, dtype=torch.float16)

    def rng(self, step: int) -> random.Random:
        return step_rng(self.recipe.seed, step)

    def set_model(self, model: Any, component: str | None) -> None:
        """Take this network to train, with the weights of a component if one is named."""
        self.model = model
        if component is not None:
            model.load_state_dict(load_model(type(model), type(model.config), self.workspace.weights / component).state_dict())

    def write_lora(self, lora: Lora, **header: str) -> None:
        file = self.workspace.output / "loras" / f"{lora.name}.safetensors"
        save_lora(lora, file, metadata={"family": self.workspace.family, **header})

    def train(self, folder: Path, *, watch: Callable[[int], None] = lambda step: None, observer: Observer | None = None) -> StepMetrics:
        """Train to the last step, from where the run in `folder` was, write the result, and return its metrics on held-out data.

        Raises DeviceMemoryError, with the settings that need less, when the device runs out of memory.
        """
        folder.mkdir(parents=True, exist_ok=True)
        with self._memory_errors():
            loop = self._open_loop(folder, observer or Observer())
            try:
                return self._carry_out(loop, watch)
            finally:
                if loop.masters is not None:
                    loop.masters.release()

    def _open_loop(self, folder: Path, observer: Observer) -> Loop:
        """Return the loop of the run in a folder, at its last checkpoint if it has one."""
        recipe = self.recipe
        state = read_checkpoint(folder, mmap=True)  # a large one would not fit into RAM beside what is made of it
        dtype = self._dtype(state)
        model = self.model.to(self.device)
        frozen = {name for name, parameter in model.named_parameters() if not parameter.requires_grad}
        if state:
            start = deepcopy(_renamed(state["start"]))
            state["optimizer"] = deepcopy(state["optimizer"])  # or the optimizer would keep the file
        else:
            with torch.no_grad():
                if is_rank_zero():
                    self.prepare()
                broadcast_weights(model)
            # Stored in the checkpoint, since a run may overwrite the weights that it started from.
            shared = model.named_parameters() if recipe.schedule.share < 1 else ()
            start = {name: each.detach().to("cpu", copy=True) for name, each in shared if name not in frozen}
        masters = MasterWeights(model.parameters()) if recipe.offloaded else None
        loop = Loop(
            model,
            self._loss,
            self._make_optimizer(model, dtype, masters),
            recipe.schedule,
            folder,
            self.device,
            dtype,
            extra_state={"dtype": dtype, "start": start},
            accumulation=recipe.accumulation,
            masters=masters,
            frozen=frozen,
            divides_batches=True,
            observer=observer,
        )
        if "model" in state:  # the other layout of checkpoints, with averages by name
            average = _renamed(state["average"])
            state |= {"trained": _renamed(state["model"]), "averages": [average[name] for name, _ in model.named_parameters()]}
        if state:
            loop.resume(state)
        return loop

    def _dtype(self, state: dict[str, Any]) -> torch.dtype:
        """Return the type in which the run computes. A resumed one keeps what was the fastest, unless its GPU lacks that."""
        recipe = self.recipe
        if state:
            own = state.get("dtype", torch.bfloat16) if recipe.precision == "fastest" else getattr(torch, recipe.precision)
            return torch.float32 if lacks_bfloat16(recipe.device) else own
        check_precision(recipe.precision, device=recipe.device)
        return fastest_dtype(recipe.device) if recipe.precision == "fastest" else getattr(torch, recipe.precision)

    def _carry_out(self, loop: Loop, watch: Callable[[int], None]) -> StepMetrics:
        recipe = self.recipe
        start = loop.extra_state["start"]

        def evaluate() -> StepMetrics:
            with torch.no_grad(), autocast(recipe.device, loop.dtype):
                metrics = {name: value.item() for name, value in self.held_out().items()}
                logged = metrics | self.on_checkpoint(loop.step)
            if logged:
                loop.log(logged)
            return metrics

        def watch_step(step: int, _: StepMetrics | None) -> None:
            watch(step)
            if is_rank_zero() and step == loop.saved_step < recipe.schedule.steps:
                with loop.averaged():
                    evaluate()

        with self._drawing_ahead(loop):
            loop.run(watch=watch_step)
        if not is_rank_zero():
            return {}
        with loop.averaged(), torch.no_grad():
            for name, parameter in self.model.named_parameters() if recipe.schedule.share < 1 else ():
                if parameter.requires_grad:
                    parameter.copy_(torch.lerp(start[name].to(self.device), parameter, recipe.schedule.share))
            metrics = evaluate()
            self.finish()
        return metrics

    def _drawing_ahead(self, loop: Loop) -> AbstractContextManager[None]:
        if self.prefetcher is None or not self.prefetch_threads:
            return nullcontext()
        return self.prefetcher.ahead(loop.batches_left(), threads=self.prefetch_threads)

    @contextmanager
    def _memory_errors(self) -> Iterator[None]:
        try:
            yield
        except RuntimeError as error:
            if not is_out_of_memory(error):
                raise
            recipe = self.recipe
            unused = [f"add {name}=true" for name in ("checkpointing", "offloaded") if not getattr(recipe, name)]
            ways = ", ".join(["compute fewer clips at once (PART.at_once=1 for a new model)", *unused])
            raise DeviceMemoryError(
                f"{recipe.device} has too little memory to train the {recipe.component}; {ways}, or begin a run with a smaller "
                "size.width, size.height or size.num_frames",
                field="size",
            ) from error

    def _make_optimizer(self, model: nn.Module, dtype: torch.dtype, masters: MasterWeights | None) -> torch.optim.Optimizer:
        decay = self.recipe.schedule.weight_decay
        if self.recipe.optimizer == "muon":
            is_beside_gpu = masters is not None and self.device.type != "cpu"  # the CPU may only emulate the GPU's dtype
            return MatrixOptimizer(model, weight_decay=decay, dtype=torch.float32 if is_beside_gpu else dtype, masters=masters)
        trained = [(masters or {}).get(parameter, parameter) for parameter in model.parameters() if parameter.requires_grad]
        return torch.optim.AdamW(trained, betas=(0.9, 0.98), weight_decay=decay, fused=True)

    def _loss(self, step: int) -> BatchLoss:
        metrics = self.loss(step)
        return BatchLoss(metrics["loss"], metrics, self.name_clips(step))


def mean_metrics(of_batches: Iterable[dict[str, Tensor]]) -> dict[str, Tensor]:
    """Return the mean of each figure over some batches; nothing if there are none."""
    found = list(of_batches)
    return {name: torch.stack([metrics[name].float() for metrics in found]).mean() for name in (found[0] if found else ())}


def _renamed(weights: dict[str, Tensor]) -> dict[str, Tensor]:
    """Return a checkpoint's weights by the names of `Adapters`, where it has a LoRA's factors inside the layers that they change."""

    def rename(name: str) -> str:
        if match := re.fullmatch(r"(.+)\.(parametrizations\.weight\.0|moves)\.(down|up)", name):
            return f"{'moves' if match[2] == 'moves' else 'lora'}.layers.{match[1].replace('.', '/')}.{match[3]}"
        return name.replace(".parametrizations.weight.original", ".weight")

    return {rename(name): weight for name, weight in weights.items()}
