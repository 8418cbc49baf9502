"""Train a planned run on several workers with Ray Train. When a worker is lost, restart from the last checkpoint.

The run's folder, its clips and the cache must be on a disk that all workers see.
"""

import json
import os
from collections.abc import Callable, Iterator
from concurrent.futures import Future, wait
from contextlib import ExitStack, contextmanager
from functools import partial
from pathlib import Path
from tempfile import TemporaryDirectory
from threading import Thread
from typing import TYPE_CHECKING, Any

from aiprod.training.engine.checkpoints import CHECKPOINT_FILE
from aiprod.training.engine.ranks import is_rank_zero
from aiprod.training.finetune.dataset import Watcher
from aiprod.training.finetune.planner import Run
from aiprod.training.finetune.run import as_training, result_path
from aiprod.training.on_ray.worker_cluster import MAX_WORKER_FAILURES, enter_directory, worker_cluster
from aiprod.training.pretrain.progress import RESULT_FILE
from aiprod.training.runs import PlannedTraining
from aiprod_components import errors
from aiprod_components.errors import AiprodError, ConfigError, UnavailableError
from aiprod_components.extras import install_command

if TYPE_CHECKING:
    from ray.train.torch import TorchTrainer

BARRIER_TIMEOUT_SECONDS = 2 * 3600  # seconds that workers wait for each other; long, since they also wait while rank 0 makes the samples
EVENT_LOG = "workers.jsonl"  # the file in the run's folder through which workers report progress and errors to the command


def finetune_on_workers(run: Run, *, workers: int, watcher: Watcher) -> Path:
    """Fine-tune with several workers, and return the result's path: a LoRA file, or a folder of weights."""
    train_on_workers(as_training(run), workers=workers, watcher=watcher)
    return result_path(run)


def train_on_workers(training: PlannedTraining, *, workers: int, watcher: Watcher) -> None:
    """Train a run with several workers. If the run uses GPUs, each worker gets its own.

    The cluster is the one that RAY_ADDRESS names, or else a new one on this machine. Raises the run's own errors, ConfigError if that
    cluster lacks RAY_AUTH_MODE or this machine has too few GPUs, and UnavailableError if workers keep failing without progress.
    """
    try:
        from ray.train import RunConfig, ScalingConfig, TrainingFailedError
        from ray.train.torch import TorchConfig, TorchTrainer

        from aiprod.training.on_ray.local_ranks import LocalTorchConfig
    except ImportError as error:
        raise ConfigError(f"--workers needs Ray Train; install it with: {install_command('train')}") from error

    folder = training.folder.absolute()
    uses_gpu = training.recipe.device.startswith("cuda")
    folder.mkdir(parents=True, exist_ok=True)
    failures = 0
    saved_at = _last_save(folder)  # when the run last saved progress, such as a checkpoint
    with (
        worker_cluster(workers, uses_gpu=uses_gpu),
        _EventReader(folder / EVENT_LOG, watcher) as events,
        TemporaryDirectory(prefix=".ray-", dir=folder, ignore_cleanup_errors=True) as ray_storage,  # Ray Train's own files
        TemporaryDirectory(prefix="aiprod-", ignore_cleanup_errors=True) as rendezvous_folder,
    ):
        # On a new local cluster, the workers find each other through a file in `rendezvous_folder`.
        # Ray's own TorchConfig would open a port without authentication for that.
        # Several hosts do use that port. A file needs flock to work between them, but a shared volume may lock on each host alone,
        # as NFS with `nolock` does. The ranks would then overwrite each other's entries, and wait until the timeout.
        make_torch_config = TorchConfig if "RAY_ADDRESS" in os.environ else partial(LocalTorchConfig, folder=Path(rendezvous_folder))
        training.begin(watcher)
        while True:
            # After a failure, accept fewer workers: the lost node may not come back.
            num_workers = (1, workers) if failures and training.is_elastic else workers
            trainer = TorchTrainer(
                partial(_train, training, folder, Path.cwd()),
                scaling_config=ScalingConfig(num_workers=num_workers, use_gpu=uses_gpu),
                run_config=RunConfig(name="run", storage_path=ray_storage),
                torch_config=make_torch_config(timeout_s=BARRIER_TIMEOUT_SECONDS),
            )
            try:
                return _fit(trainer, events)
            except TrainingFailedError as error:
                if events.error is not None:
                    raise events.error from error
                # Count the consecutive failures. Saved progress since the last failure restarts the count.
                failures = failures + 1 if saved_at == _last_save(folder) else 1
                saved_at = _last_save(folder)
                if failures > MAX_WORKER_FAILURES:
                    raise UnavailableError(f"workers were lost {failures} times without a new checkpoint between; {error}") from error
                watcher.say("a worker was lost; the run goes on from its last checkpoint")


def _train(training: PlannedTraining, folder: Path, directory: Path) -> None:
    """Run the training inside one worker."""
    writer = _EventWriter(folder / EVENT_LOG, is_reporting=is_rank_zero())
    try:
        enter_directory(directory)
        training.train_parts(writer)
    except AiprodError as error:
        writer.fail(error)
        raise


def _fit(trainer: "TorchTrainer", events: "_EventReader") -> None:
    """Show the workers' progress until the run has ended.

    Ray works in a thread of its own, so that an interrupt ends the command as always.
    """
    ended = Future[Any]()

    def fit() -> None:
        try:
            ended.set_result(trainer.fit())
        except BaseException as error:  # noqa: BLE001 - raised again where the result is awaited
            ended.set_exception(error)

    Thread(target=fit, daemon=True).start()
    while not ended.done():
        wait([ended], timeout=0.3)
        events.tell()
    events.tell()  # what came since
    ended.result()


def _last_save(folder: Path) -> float:
    """Return when the run has last saved a checkpoint, ended a part, or encoded a clip."""
    saved = (f"{depth}{name}" for depth in ("", "*/", "*/round-*/") for name in (CHECKPOINT_FILE, RESULT_FILE))
    patterns = (*saved, "cache/latents/*/*/*")  # the folders of latents
    return max((file.stat().st_mtime for pattern in patterns for file in folder.glob(pattern)), default=0.0)


class _EventWriter:
    """Implements `Watcher` in a worker. It appends events to a file, since the user's command is another process."""

    def __init__(self, file: Path, *, is_reporting: bool) -> None:
        self._file = file
        self._is_reporting = is_reporting

    def write(self, **record: Any) -> None:
        with self._file.open("a", encoding="utf-8") as file:
            file.write(json.dumps(record) + "\n")

    def fail(self, error: AiprodError) -> None:
        self.write(error=type(error).__name__, message=error.message, field=error.field)

    def say(self, text: str) -> None:
        if self._is_reporting:
            self.write(said=text)

    def warn(self, text: str) -> None:
        if self._is_reporting:
            self.write(warning=text)

    @contextmanager
    def progress_bar(self, what: str, total: int) -> Iterator[Callable[[int], None]]:
        if self._is_reporting:
            self.write(what=what, total=total)
        yield lambda done: self.write(done=done) if self._is_reporting else None


class _EventReader:
    """Passes the workers' events on to a watcher. `error` is the run's own error, which a restart would not mend."""

    def __init__(self, file: Path, watcher: Watcher) -> None:
        self._file = file
        self._watcher = watcher
        self._read = 0
        self._bar = ExitStack()
        self._show: Callable[[int], None] = lambda done: None
        self.error: AiprodError | None = None

    def __enter__(self) -> "_EventReader":
        self._file.write_text("")
        return self

    def __exit__(self, *_: object) -> None:
        self._bar.close()
        self._file.unlink(missing_ok=True)

    def tell(self) -> None:
        with self._file.open("rb") as file:
            file.seek(self._read)
            whole = file.read().rpartition(b"\n")[0]
        self._read += len(whole) + bool(whole)
        for record in map(json.loads, whole.splitlines()):
            if "said" in record:
                self._watcher.say(record["said"])
            elif "warning" in record:
                self._watcher.warn(record["warning"])
            elif "what" in record:
                self._bar.close()
                self._show = self._bar.enter_context(self._watcher.progress_bar(record["what"], record["total"]))
            elif "done" in record:
                self._show(record["done"])
            else:
                self.error = getattr(errors, record["error"], AiprodError)(record["message"], field=record["field"])
