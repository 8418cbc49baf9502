"""Send training metrics to an experiment tracker: TensorBoard, Weights & Biases or trackio.

A tracker's library is imported only if the recipe (the run's settings) names it in `report_to`.
"""

from collections.abc import Callable, Mapping, Sequence
from importlib import import_module
from pathlib import Path
from types import ModuleType
from typing import Any, Literal, Protocol

from aiprod.training.engine.loop import Observer, StepMetrics
from aiprod.training.engine.ranks import is_rank_zero
from aiprod_components.errors import InvalidRequestError

TrackerName = Literal["tensorboard", "wandb", "trackio"]


class Tracker(Protocol):
    """Receives the metrics of one training step, by name."""

    def log(self, metrics: Mapping[str, float], *, step: int) -> None: ...


class TensorBoard:
    """Logs to the subfolder `tensorboard` of the run's folder."""

    def __init__(self, folder: Path) -> None:
        from torch.utils.tensorboard import SummaryWriter

        self._writer: Any = SummaryWriter(str(folder / "tensorboard"))

    def log(self, metrics: Mapping[str, float], *, step: int) -> None:
        for name, value in metrics.items():
            self._writer.add_scalar(name, value, step)
        self._writer.flush()


class _WandbTracker:
    """Logs a run to the project "aiprod" in Weights & Biases, or in trackio, which has the same API. `library` is either module."""

    def __init__(self, library: Any, *, name: str, settings: Mapping[str, Any]) -> None:
        self._run: Any = library.init(project="aiprod", name=name, config=dict(settings))
        self._library = library

    def log(self, metrics: Mapping[str, float], *, step: int) -> None:
        self._library.log(dict(metrics), step=step)


def load_tracker(kind: TrackerName) -> ModuleType:
    """Import a tracker's library. Raises InvalidRequestError if it is not installed."""
    try:
        return import_module("torch.utils.tensorboard" if kind == "tensorboard" else kind)
    except ImportError as error:
        raise InvalidRequestError(f"report_to names {kind}, which is not installed; run: pip install {kind}", field="report_to") from error


class Trackers:
    """Holds the trackers of the run called `name`, on rank 0 only. `warn` shows the training loop's warnings to the user.

    Raises InvalidRequestError if a tracker is not installed.
    """

    def __init__(
        self, report_to: Sequence[TrackerName], *, name: str, settings: Mapping[str, Any], folder: Path, warn: Callable[[str], None]
    ) -> None:
        self._warn = warn
        self._trackers: list[Tracker] = []
        for kind in report_to if is_rank_zero() else ():
            library = load_tracker(kind)
            self._trackers.append(TensorBoard(folder) if kind == "tensorboard" else _WandbTracker(library, name=name, settings=settings))

    def observer(self, part: str, *, earlier_steps: int) -> Observer:
        """Return the loop's observer for one part of a run (a network or a training phase; "" if the run has only one).

        Step numbers are offset by the `earlier_steps` of previous parts, since trackers do not accept a step number
        twice.
        """

        def track(step: int, metrics: StepMetrics) -> None:
            named = {f"{part}/{name}" if part else name: value for name, value in metrics.items()}
            for tracker in self._trackers:
                tracker.log(named, step=earlier_steps + step)

        return Observer(lambda text: self._warn(f"{part}: {text}" if part else text), track)
