"""Spread two steps of data preparation over a cluster with Ray Data: splitting videos into clips, and captioning clips.

Each task processes one shard, which is a small group of files. Tasks read and write a disk that all nodes share.
"""

import logging
import pickle
import warnings
from collections.abc import Callable, Generator, Sequence
from dataclasses import dataclass
from functools import partial
from math import ceil
from pathlib import Path
from typing import Any

from aiprod.training.on_ray.worker_cluster import MAX_WORKER_FAILURES, enter_directory, worker_cluster
from aiprod_components.errors import AiprodError, ConfigError, UnavailableError
from aiprod_components.extras import install_command

# The max number of clips per task. Large shards save time, since each task loads the model anew.
# But if a worker is lost, its whole shard is repeated.
MAX_SHARD_SIZE = 200


@dataclass(frozen=True)
class DataWorkers:
    """Calls a function on shards of items, in `workers` concurrent tasks. `MapShards` in `data/shards.py` is the interface.

    Set `runs_model` if the function loads a model, as captioning does. Each task then gets a shard of many items, and
    a GPU if the cluster has any. Otherwise each task gets one item.
    """

    workers: int
    runs_model: bool

    def __call__[T, R](self, work: Callable[[Sequence[T]], R], items: Sequence[T]) -> Generator[tuple[Sequence[T], R]]:
        if not items:
            return
        try:
            import ray.data
        except ImportError as error:
            raise ConfigError(f"--workers needs Ray Data; install it with: {install_command('train')}") from error
        from ray.exceptions import RayError

        size = min(ceil(len(items) / self.workers), MAX_SHARD_SIZE) if self.runs_model else 1
        shards = [items[first : first + size] for first in range(0, len(items), size)]
        with worker_cluster(self.workers, uses_gpu=False):  # GPUs are optional here, so do not require one per worker
            ray.data.DataContext.get_current().enable_progress_bars = False
            logging.getLogger("ray.data").setLevel(logging.ERROR)
            # Without `max_retries` below, a shard that kills its worker would be retried for ever. Ray Data warns that
            # passing this option is deprecated, but accepts it until Ray 2.63.
            warnings.filterwarnings("ignore", message="`ray_remote_args` is deprecated")
            rows = [{"number": number, "shard": pickle.dumps(shard)} for number, shard in enumerate(shards)]
            results = ray.data.from_items(rows, override_num_blocks=len(rows)).map(
                partial(_run_shard, work, Path.cwd()),
                compute=ray.data.TaskPoolStrategy(size=min(self.workers, len(rows))),
                num_cpus=1,
                num_gpus=int(self.runs_model and "GPU" in ray.cluster_resources()),
                max_retries=MAX_WORKER_FAILURES,
            )
            try:
                for row in results.iter_rows():
                    if isinstance(result := pickle.loads(row["result"]), AiprodError):
                        raise result
                    yield shards[row["number"]], result
            except RayError as error:
                cause = str(error).strip().splitlines()[-1]
                raise UnavailableError(f"a worker has failed ({cause}); repeat the command, which resumes") from error


def _run_shard(work: Callable[[Any], object], directory: Path, row: dict[str, Any]) -> dict[str, Any]:

    try:
        enter_directory(directory)
        result = work(pickle.loads(row["shard"]))
    except AiprodError as error:
        result = error
    return {"number": row["number"], "result": pickle.dumps(result)}
