"""Give the null GPU's numbers to the work of thread pools in each process that uses the GPU, those of Ray included.

Processes with ranks get a stand-in for NCCL.
"""

import sys
from collections.abc import Callable, Sequence
from concurrent.futures import Future, ThreadPoolExecutor
from importlib.machinery import ModuleSpec, PathFinder, SourceFileLoader
from types import ModuleType
from typing import Any

RANKS = "aiprod_components.stages.distributed.rank_group"

_submit = ThreadPoolExecutor.submit


def submit(pool: ThreadPoolExecutor, work: Callable[..., Any], /, *args: Any, **kwargs: Any) -> Future[Any]:
    cuda = getattr(sys.modules.get("torch"), "cuda", None)
    if not hasattr(cuda, "is_initialized") or cuda is None or not cuda.is_initialized():
        return _submit(pool, work, *args, **kwargs)
    from testbed.null_gpu.numbers import Numbers

    def run() -> Any:
        with Numbers():
            return work(*args, **kwargs)

    return _submit(pool, run)


class RanksLoader(SourceFileLoader):
    """Waits for the module of ranks, since importing torch at once would slow every process."""

    @classmethod
    def find_spec(cls, name: str, path: Sequence[str] | None, _target: ModuleType | None = None) -> ModuleSpec | None:
        spec = PathFinder.find_spec(name, path) if name == RANKS else None
        if spec is not None and spec.origin is not None:
            spec.loader = cls(name, spec.origin)
        return spec

    def exec_module(self, module: ModuleType) -> None:
        super().exec_module(module)
        from testbed.null_gpu.ranks import stand_in_for_nccl

        stand_in_for_nccl(module.RankWorker)


sys.meta_path.insert(0, RanksLoader)
ThreadPoolExecutor.submit = submit  # pyright: ignore[reportAttributeAccessIssue]
