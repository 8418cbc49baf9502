"""A step during which a rank is lost is neither kept nor answered.

Stand-in: NCCL ends an aborted exchange without an error. gloo cannot, so the rank is ended here just after the last vote.
"""

import threading
import time
from types import SimpleNamespace

import pytest
import torch

from aiprod_components.errors import UnavailableError
from aiprod_components.stages.distributed import rank_group
from aiprod_components.stages.distributed.subgroups import Subgroup
from tests.support.components.architectures.diffusers.asking import Served
from tests.support.components.architectures.diffusers.drafts import draft_of
from tests.support.components.architectures.diffusers.ranks import WatchedTurn, dividing_thread, on_ranks


def lose_rank(stage):
    stage.rank_group._others[0].end()
    while stage.failure is None:
        time.sleep(0.01)


@pytest.mark.slow
@pytest.mark.parametrize("lost_in", [2, 4])
def test_its_step_is_neither_kept_nor_answered(lost_in, folder_of):
    served = Served(folder_of("wan-2.1"))
    with on_ranks(served.family) as shared:
        step, kept = shared.step, []

        def losing(states):
            made = step(states)
            if made[0].done == lost_in:
                lose_rank(shared)
            return made

        shared.step = losing
        store = SimpleNamespace(found=None, is_due=lambda _: True, write=lambda state, seconds: kept.append(state))
        answer = dividing_thread(shared).submit_task(WatchedTurn(draft_of(served, steps=4), shared, checkpoint=store))
        assert isinstance(answer.exception(60), UnavailableError)
        assert len(kept) == lost_in - 1


@pytest.mark.slow
def test_a_call_of_the_ranks_fails_though_all_have_answered(folder_of, monkeypatch):
    served = Served(folder_of("wan-2.1"))
    with on_ranks(served.family) as shared:
        call = rank_group.RankGroup._call
        monkeypatch.setattr(rank_group.RankGroup, "_call", lambda *args, **more: (call(*args, **more), lose_rank(shared))[0])
        with pytest.raises(UnavailableError, match="rank 1 has ended"):
            shared.step([shared.start(draft_of(served))])


def test_all_groups_are_aborted_at_the_same_time():
    stuck = SimpleNamespace(abort=threading.Barrier(3, timeout=10).wait)  # each waits until all are being aborted
    whole = None
    for _ in range(3):
        whole = Subgroup(stuck, torch.device("cpu"), whole)
    whole.abort()
    assert stuck.abort.__self__.broken is False
