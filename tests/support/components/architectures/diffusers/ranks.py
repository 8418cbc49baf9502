"""Run a denoiser on several ranks."""

from contextlib import closing

from aiprod_components.stages import make_stage
from aiprod_components.stages.distributed.rank_group import Ranks
from deployments.replica.execution.stage_thread import StageThread
from deployments.replica.execution.task import Task
from deployments.replica.progress import CallProgress
from tests.support.components.architectures.diffusers.apart import CPU
from tests.support.components.architectures.ltx2.rank_processes import RankProcess

ROUNDING = 1e-4  # of float32: products of fewer rows sum in another order, and the steps amplify it


def on_ranks(family, count=2):
    return closing(make_stage("denoiser", family, device=CPU, ranks=Ranks(count, RankProcess, timeout=60.0)))


def dividing_thread(stage):
    """Return a replica's thread in which videos divide the stage's ranks down to one each."""
    thread = StageThread("denoiser", ranks=stage.rank_group.count)
    thread.subgroups.min_ranks = 1
    thread.health.probes.append(lambda: stage.failure)
    return thread


def wait_until_idle(thread):
    """Wait until the subgroups of answered videos are released. A group that is closed while its ranks are busy stays in this process."""
    thread.submit(lambda: None).result(60)


class WatchedTurn(Task):
    """A turn that notes the ranks of its steps. `after[n]` is called in the replica's thread after its nth step."""

    def __init__(self, call, stage, *, after=None, **more):
        super().__init__(call, lambda: stage, progress=CallProgress(count_step=self._count, is_watched=False), **more)
        self.after = after or {}
        self.steps_on = []

    @property
    def sizes(self):
        return [len(ranks) for ranks in self.steps_on]

    def _count(self):
        self.steps_on.append(self.ranks)
        self.after.get(len(self.steps_on), lambda: None)()
