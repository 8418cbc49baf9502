"""Videos that divide four ranks on gloo, and change them between steps, end within rounding of one process's."""

import os
import shutil
import signal
import time
from concurrent.futures import wait
from contextlib import closing
from dataclasses import replace
from functools import partial
from types import SimpleNamespace

import pytest
import torch

from aiprod_components.architectures import make_family
from aiprod_components.architectures.diffusers.denoiser import DiffusersDenoiser
from aiprod_components.calls import Pause
from aiprod_components.calls.skips import Skips
from aiprod_components.errors import CancelledError, InvalidRequestError, UnavailableError
from aiprod_components.stages import make_stage
from aiprod_components.stages.distributed.rank_group import Ranks
from deployments.config.settings import StageConfig
from deployments.replica import replica, sampler_checkpoints
from deployments.replica.execution.task import Task
from deployments.replica.health import State
from deployments.scheduling.job_priority import JobClass, JobPriority
from testbed.servers.one_process import OneProcess, Replicas
from tests.support.components.architectures.diffusers.apart import CPU
from tests.support.components.architectures.diffusers.asking import Served
from tests.support.components.architectures.diffusers.drafts import body_of, distance, draft_of, drawn, latents_in
from tests.support.components.architectures.diffusers.loras import write_lora
from tests.support.components.architectures.diffusers.ranks import ROUNDING, WatchedTurn, dividing_thread, on_ranks, wait_until_idle
from tests.support.components.architectures.ltx2.rank_processes import RankProcess

SOON = 240  # seconds, on a busy machine


@pytest.fixture(scope="module")
def served(folder_of, tmp_path_factory):
    """A Wan with two heads, so that four ranks divide both the passes and the tokens."""
    folder = shutil.copytree(folder_of("wan-2.1"), tmp_path_factory.mktemp("wan") / "model", copy_function=os.link)
    write_lora(folder / "loras/style.safetensors", make_family("it", weights=str(folder)))
    return Served(folder)


def recording(count, started):
    """Return ranks whose processes are added to `started`."""

    def launch(factory, setup):
        started.append(RankProcess(factory, setup))
        return started[-1]

    return Ranks(count, launch, timeout=60.0)


def arriving(thread, first, *others, after=1):
    """Send the others after some steps of the first, and wait for all."""
    first.after[after] = lambda: [thread.submit_task(turn) for turn in others]
    thread.submit_task(first)
    assert not wait([turn.future for turn in (first, *others)], SOON).not_done
    wait_until_idle(thread)


def check(served, *turns):
    for turn in turns:
        assert distance(latents_in(turn.future.result()), drawn(served.stages["denoiser"], turn.call)) < ROUNDING


def with_skips(call, *steps):
    return replace(call, schedule=replace(call.schedule, skips=Skips(steps, steps[1:])))


@pytest.fixture(scope="class")
def shared(served):
    """Four ranks for one class of tests, since a process can be in only one group at a time."""
    with on_ranks(served.family, 4) as stage:
        yield stage


class TestOnFourRanks:
    def test_halves_divide_the_passes_and_their_ranks_the_tokens(self, served, shared):
        tokens = []
        odd = 3 * served.family.grid.space
        guided = draft_of(served, steps=3, guidance_scale=4, size=f"{odd}x{odd}", num_frames=9)  # 27 tokens
        layer = shared.rank_group.local.modules["transformer"].blocks[0].ffn
        with layer.register_forward_pre_hook(lambda _, args: tokens.append(args[0].shape[1])):
            drawn(shared, guided)
        assert tokens == [14] * 3
        for call in (guided, draft_of(served, guidance_scale=1), with_skips(draft_of(served, steps=6), 2, 3, 4)):
            assert distance(drawn(shared, call), drawn(served.stages["denoiser"], call)) < ROUNDING

    def test_loras_drafts_and_skipped_passes_move_with_their_videos(self, served, shared):
        calls = [
            with_skips(draft_of(served, steps=24), 1, 2, 3, 5, 6, 7, 8, 10, 11, 12, 13, 15, 16, 17, 19, 20, 21),
            draft_of(served, steps=6, loras=[{"name": "style", "scale": 0.7}]),
            Pause(draft_of(served, steps=9, prompt="a boat"), 3),
            with_skips(draft_of(served, steps=9, seed=3), 1, 2, 4, 5, 7),
            draft_of(served, steps=2, guidance_scale=1),
        ]
        turns = [WatchedTurn(call, shared) for call in calls]
        arriving(dividing_thread(shared), *turns)
        check(served, *turns)
        assert {size for turn in turns for size in turn.sizes} == {1, 2, 4}

    def test_a_deadline_takes_the_ranks_of_its_own_tenant(self, served, shared):
        long, urgent = WatchedTurn(draft_of(served, steps=5), shared), WatchedTurn(draft_of(served), shared, deadline_seconds=0.001)
        arriving(dividing_thread(shared), long, urgent)
        assert urgent.sizes == [4] * 4
        check(served, long, urgent)

    def test_a_video_overtakes_those_of_a_batch(self, served, shared):
        thread, ends = dividing_thread(shared), []
        rows = [
            WatchedTurn(draft_of(served, steps=8, seed=seed), shared, priority=JobPriority(job_class=JobClass.BATCH)) for seed in (1, 2)
        ]
        video = WatchedTurn(draft_of(served), shared)
        rows[1].after[2] = lambda: thread.submit_task(video)
        for turn in (*rows, video):
            turn.future.add_done_callback(ends.append)
        arriving(thread, *rows)
        assert ends[0] is video.future and video.sizes == [4] * 4
        check(served, *rows, video)

    def test_a_cancelled_or_refused_video_leaves_its_ranks_to_the_other(self, served, shared):
        lost = draft_of(served, loras=[{"name": "style"}])
        lost = replace(lost, loras=(replace(lost.loras[0], name="gone"),))
        kept, cancelled, refused = (WatchedTurn(call, shared) for call in (draft_of(served, steps=20), draft_of(served, steps=20), lost))
        cancelled.after[2] = cancelled.progress.stop
        arriving(dividing_thread(shared), kept, cancelled, refused)
        assert isinstance(cancelled.future.exception(), CancelledError) and len(cancelled.sizes) == 2
        assert isinstance(refused.future.exception(), InvalidRequestError)
        assert kept.sizes[-1] == 4 and shared.failure is None
        check(served, kept)

    def test_a_video_resumes_beside_others(self, served, shared):
        call, alone = with_skips(draft_of(served, steps=8), 2, 3, 5), served.stages["denoiser"]
        state = alone.start(call)
        for _ in range(2):
            (state,) = alone.step([state])
        resumed = WatchedTurn(call, shared, checkpoint=SimpleNamespace(found=alone.save_checkpoint(state), is_due=lambda seconds: False))
        thread, others = dividing_thread(shared), [WatchedTurn(draft_of(served, steps=12, seed=seed), shared) for seed in (1, 2)]
        others[1].after[2] = lambda: thread.submit_task(resumed)
        arriving(thread, *others)
        check(served, resumed, *others)
        assert len(resumed.sizes) == 6

    @pytest.mark.parametrize("too_many", [(27,), (27, 14)], ids=["on one rank", "on all"])
    def test_a_video_that_runs_out_of_memory_gets_more_ranks_before_it_fails(self, served, shared, too_many):
        refusals = []

        def fill(_, args):
            if large.sizes and args[0].shape[1] in too_many:
                refusals.append(args[0].shape[1])
                raise torch.OutOfMemoryError("no room")

        odd = 3 * served.family.grid.space
        large = WatchedTurn(draft_of(served, size=f"{odd}x{odd}", num_frames=9, steps=6), shared)  # 27 tokens
        small = [WatchedTurn(draft_of(served, steps=8, seed=seed), shared) for seed in range(3)]
        with shared.rank_group.local.modules["transformer"].blocks[0].ffn.register_forward_pre_hook(fill):
            arriving(dividing_thread(shared), large, *small)
        assert refusals[0] == 27 and shared.failure is None
        check(served, *small)
        if 14 in too_many:
            assert isinstance(large.future.exception(), torch.OutOfMemoryError)
        else:
            check(served, large)


def compute_for_long(factory, device):
    """Make a rank whose first step in a subgroup keeps a core busy for longer than `hung_seconds`."""
    made = factory(device)

    def step(states):
        del made.step
        until = time.monotonic() + 6
        while time.monotonic() < until:
            pass
        return made.step(states)

    made.step = step
    return made


def test_a_long_step_of_a_rank_alone_is_no_hang(served):
    ranks = Ranks(2, lambda factory, setup: RankProcess(partial(compute_for_long, factory), setup), timeout=60.0)
    with closing(make_stage("denoiser", served.family, device=CPU, ranks=ranks)) as shared:
        thread = dividing_thread(shared)
        thread.watchdog.config = StageConfig(hung_seconds=3)
        first, second = (WatchedTurn(draft_of(served, steps=6, seed=seed), shared) for seed in (1, 2))
        first.after[1] = lambda: thread.submit_task(second)
        thread.submit_task(first)
        until = time.monotonic() + SOON
        while wait([first.future, second.future], 0.1).not_done and time.monotonic() < until:
            thread.check_for_hang()
        wait_until_idle(thread)
        assert range(1, 2) in first.steps_on + second.steps_on
        check(served, first, second)


def test_a_rank_that_hangs_alone_breaks_the_replica(served):
    started = []
    with closing(make_stage("denoiser", served.family, device=CPU, ranks=recording(2, started))) as shared:
        thread = dividing_thread(shared)
        thread.watchdog.config = StageConfig(hung_seconds=2)
        first, second = (WatchedTurn(draft_of(served, steps=40, seed=seed), shared) for seed in (1, 2))
        first.after[1] = lambda: thread.submit_task(second)
        second.after[1] = lambda: started[0].signal(signal.SIGSTOP)
        thread.submit_task(first)
        until = time.monotonic() + SOON
        while not second.future.done() and time.monotonic() < until:
            time.sleep(0.1)
            thread.check_for_hang()
        started[0].end()
        thread.subgroups.wait()  # so that this process can leave the group
        assert thread.health.state is State.BROKEN
        with pytest.raises(UnavailableError, match=r"on rank 1, .*hung_seconds"):
            second.future.result(0)


def test_jobs_survive_a_lost_rank(served, tmp_path, monkeypatch):
    started, ended, steps, deadlines = [], {}, [], set()
    finish, advance = DiffusersDenoiser.finish, Task.advance_parked

    def note_end(stage, state):
        ended[state.call.seed] = finish(stage, state)
        return ended[state.call.seed]

    def note_step(turn, *given, **more):
        advance(turn, *given, **more)
        deadlines.add(turn.deadline - turn.since < 3600)
        if len(deadlines) == 2:  # one video may take many steps during the other's first
            steps.append(turn.ranks)
        if len(steps) == 1:
            started[0].end()

    def new_denoiser():
        with monkeypatch.context() as patch:
            patch.setattr(replica, "replica_ranks", lambda: recording(2, started))
            made = replica.StageReplica(replicas.args, "denoiser", cluster)
        made.set_values(StageConfig(min_ranks=1))
        return cluster.deployment("it", "denoiser").start(made)

    def leave_group(instance):
        """Do what the end of a replica's process would."""
        instance._thread.subgroups.wait()
        instance._stages[0].close()

    expected = {seed: drawn(served.stages["denoiser"], draft_of(served, steps=12, seed=seed)) for seed in (1, 2)}
    monkeypatch.setattr(sampler_checkpoints, "INTERVAL_SECONDS", 0.0)
    monkeypatch.setattr(DiffusersDenoiser, "finish", note_end)
    monkeypatch.setattr(Task, "advance_parked", note_step)
    replicas = Replicas(served.family)
    server, cluster = OneProcess(tmp_path, replicas), replicas.cluster
    for stage in ("text_encoder", "vae_decoder"):
        cluster.deployment("it", stage).start(replicas[stage])
    denoiser = new_denoiser()
    bodies = [body_of(served, num_inference_steps=12, seed=1), body_of(served, num_inference_steps=12, seed=2, deadline_seconds=3600)]
    ids = [server.post("", body)["id"] for body in bodies]
    try:
        cluster.start_dispatcher(server.api.args, slots=2)
        until = time.monotonic() + SOON
        while any(server.api.storage.jobs.get(each).completed_at is None for each in ids) and time.monotonic() < until:
            time.sleep(0.1)
            if not denoiser.check_health():
                leave_group(denoiser.instance)
                denoiser.stop()
                denoiser = new_denoiser()
    finally:
        cluster.shutdown()
        leave_group(denoiser.instance)
    assert [server.api.storage.jobs.get(each).status for each in ids] == ["completed"] * 2
    drafts = [receipt for each in ids for receipt in server.api.storage.jobs.get(each).receipts if receipt["step"] == "draft"]
    assert all(receipt["ranks"] and set(receipt["ranks"]) <= {1, 2} for receipt in drafts)
    assert len(started) == 2 and deadlines == {False, True}
    assert all(distance(latents_in(ended[seed]), expected[seed]) < ROUNDING for seed in expected)
