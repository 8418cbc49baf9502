"""Carry out a planned training run, whether it fine-tunes a model or pretrains a new one.

A run is a list of parts that are trained one after the other. A part is a network or a training phase. Pretraining a
new model has sixteen parts. Training a LoRA has one part for each of the model's denoisers.

Two objects receive a run's progress: a `Watcher` shows messages to the user, and an `Observer` takes each step's metrics.
"""

import gc
from collections.abc import Callable, Generator
from contextlib import AbstractContextManager, closing
from dataclasses import dataclass
from pathlib import Path

from aiprod.training.engine.checkpoints import saved_step
from aiprod.training.engine.devices import check_device
from aiprod.training.engine.disk import full_disk_errors
from aiprod.training.engine.loop import Observer
from aiprod.training.engine.ranks import set_threads, wait_for_all
from aiprod.training.engine.trackers import Trackers, load_tracker
from aiprod.training.finetune.dataset import Watcher
from aiprod.training.finetune.recipe import TuningRecipe
from aiprod.training.pretrain.recipe import ModelRecipe

ProgressBar = AbstractContextManager[Callable[[int], None]]  # yields a function that takes the number of steps done


@dataclass(frozen=True)
class PartToTrain:
    """Describes a part whose training is not finished yet."""

    name: str  # prefix of the part's metrics in experiment trackers
    title: str  # shown on the progress bar
    folder: Path  # for the part's checkpoints and log
    steps: int
    earlier_steps: int  # total steps of all earlier parts; trackers add it to this part's step numbers
    train: Callable[[Observer, ProgressBar], None]  # loads the network, trains it, and writes the result


@dataclass(frozen=True)
class PlannedTraining:
    """Holds a planned run, in a form that can be sent to worker processes."""

    name: str
    folder: Path
    recipe: TuningRecipe | ModelRecipe
    record_start: Callable[[Watcher], None]  # records the start in the run's folder; only one process calls it
    # Yields the unfinished parts. Every rank runs this generator. After the last part, the generator finishes the run.
    parts: Callable[[Watcher], Generator[PartToTrain]]
    is_elastic: bool = False  # the run fits in GPU memory with any number of workers

    def train_alone(self, watcher: Watcher) -> None:
        """Train the whole run in this process."""
        check_device(self.recipe.device)  # the run may have been planned for a device that this machine lacks
        self.begin(watcher)
        self.train_parts(watcher)

    def begin(self, watcher: Watcher) -> None:
        """Check that the run's trackers are installed, and record its start."""
        # Check the trackers before the recipe is saved. A saved recipe with a missing tracker would make every restart fail.
        for kind in self.recipe.report_to:
            load_tracker(kind)
        with full_disk_errors(self.folder):
            self.record_start(watcher)

    def train_parts(self, watcher: Watcher) -> None:
        """Train each part from where it was. Several ranks all call this, and the first writes the files."""
        recipe = self.recipe
        check_device(recipe.device)
        set_threads(recipe.threads)
        settings = recipe.model_dump(mode="json")
        with full_disk_errors(self.folder), closing(self.parts(watcher)) as parts:
            trackers = Trackers(recipe.report_to, name=self.name, settings=settings, folder=self.folder, warn=watcher.warn)
            for part in parts:
                part.folder.mkdir(parents=True, exist_ok=True)
                if done := saved_step(part.folder):
                    watcher.say(f"{part.title} resumes from step {done} of {part.steps}")
                part.train(trackers.observer(part.name, earlier_steps=part.earlier_steps), watcher.progress_bar(part.title, part.steps))
                gc.collect()  # hooks hold their networks in cycles
                wait_for_all()
