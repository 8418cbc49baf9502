"""What a replica remembers of its subgroups' steps, with a stand-in for two ranks."""

import threading
import time
from collections import defaultdict
from dataclasses import replace
from itertools import count
from types import SimpleNamespace

import torch

from aiprod_components.stages.activity import Activity
from aiprod_components.stages.distributed.subgroup_steps import SteppedState
from aiprod_components.stages.offloaded_state import OffloadedState
from deployments.replica.execution import subgroup_tasks
from deployments.replica.execution.stage_thread import StageThread
from deployments.replica.progress import CallProgress
from tests.support.deployments.replica.counting import Counter, Counting, answered, turn_of


class TwoRanks(Counter):
    """A stage that is its own group of ranks. While it `is_full`, one rank has too little memory for a step."""

    def __init__(self):
        super().__init__()
        self.rank_group = self
        self.is_full = False
        self.sent = []  # the states whose values it has handed over
        self._held = {}

    def step_on(self, ranks, state, *, needs_values):
        if self.is_full:
            raise torch.OutOfMemoryError("no room")
        before = self._held[ranks] if state is None else state.restore()
        self._held[ranks] = replace(before, done=before.done + 1)
        if needs_values:
            self.sent.append(self._held[ranks])
        return SteppedState(OffloadedState(self._held[ranks], has_values=needs_values), is_whole=needs_values)

    def release(self, ranks, *, is_wanted):
        state = self._held.pop(ranks)
        return OffloadedState(state) if is_wanted else None

    def activity_of(self, rank):
        return Activity()


def ranks_of_two_videos(thread, stage):
    """Return on how many ranks the first steps of each ran."""
    turns = [turn_of(stage, Counting(name, 3)) for name in "ab"]
    assert answered(thread, *turns) == ["a took 3", "b took 3"]
    assert [len(turn.progress.ranks) for turn in turns] == [3, 3]
    return [turn.progress.ranks[0] for turn in turns]


def test_videos_get_more_ranks_for_five_minutes_after_a_lack_of_memory(monkeypatch):
    clock = SimpleNamespace(**vars(time))
    monkeypatch.setattr(subgroup_tasks, "time", clock)
    stage, thread = TwoRanks(), StageThread("denoiser", ranks=2)
    thread.subgroups.min_ranks = 1
    stage.is_full = True
    assert ranks_of_two_videos(thread, stage) == [2, 2]
    stage.is_full = False
    clock.monotonic = lambda: time.monotonic() + 200
    assert ranks_of_two_videos(thread, stage) == [2, 2]
    clock.monotonic = lambda: time.monotonic() + 301
    assert ranks_of_two_videos(thread, stage) == [1, 1]


def steps_with_values(*, is_watched=False, checkpoint=None):
    """Return after which of its six steps the state of a video on one rank came to the first rank."""
    stage, thread = TwoRanks(), StageThread("denoiser", ranks=2)
    thread.subgroups.min_ranks = 1
    turn = turn_of(stage, Counting("a", 6), progress=CallProgress(is_watched=is_watched), checkpoint=checkpoint)
    beside = turn_of(stage, Counting("b", 10**6))
    turn.future.add_done_callback(lambda _: beside.progress.stop())
    assert answered(thread, turn, beside)[0] == "a took 6"
    return [state.done for state in stage.sent if state.name == "a"]


def test_a_subgroup_sends_a_state_only_after_the_last_step_unless_it_is_watched():
    assert steps_with_values() == [6]
    assert steps_with_values(is_watched=True) == [1, 2, 3, 4, 5, 6]


def test_a_state_that_falls_due_during_a_step_is_kept_after_the_next():
    written = []
    answers = iter([False, True, True])  # before the first step, and before and after the second
    checkpoint = SimpleNamespace(
        found=None, is_due=lambda seconds: next(answers, False), write=lambda state, seconds: written.append(state)
    )
    assert steps_with_values(checkpoint=checkpoint) == [2, 6]
    assert [state.open(torch.device("cpu")) for state in written] == [2]


def test_a_state_falls_due_by_the_whole_time_of_its_steps_however_few_ranks_take_them(monkeypatch):
    clocks = defaultdict(lambda: count(step=600))  # of each rank's thread, so that every step takes 600 s
    clock = SimpleNamespace(monotonic=time.monotonic, perf_counter=lambda: next(clocks[threading.get_ident()]))
    monkeypatch.setattr(subgroup_tasks, "time", clock)
    written = [0.0]
    checkpoint = SimpleNamespace(
        found=None, is_due=lambda now: now - written[-1] >= 1000, write=lambda state, seconds: written.append(seconds)
    )
    assert steps_with_values(checkpoint=checkpoint) == [2, 4, 6]


def test_steps_note_their_ranks_in_a_fixed_group_and_none_in_a_lone_process():
    for ranks, noted in ((2, [2, 2]), (1, [])):
        answered(StageThread("denoiser", ranks=ranks), turn := turn_of(Counter(), Counting("a", 2)))
        assert turn.progress.ranks == noted
