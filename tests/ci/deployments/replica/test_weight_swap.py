"""one replica, without a cluster: other weights in the place of those that it has, between two calls"""

import asyncio
import gc
import logging
import threading
import time
from collections.abc import Callable
from contextlib import nullcontext
from dataclasses import dataclass
from types import SimpleNamespace
from typing import ClassVar

import pytest
import torch
from pydantic import ValidationError

from aiprod_components.architectures import make_family
from aiprod_components.errors import CheckpointError, WeightsChangedError
from aiprod_components.families.base import Family
from aiprod_components.families.stage_weights import with_weights
from aiprod_components.plan import Call, Work
from deployments.config.settings import FamilyArgs
from deployments.jobs.records import Claim
from deployments.messages.orders import ForJob, Order
from deployments.replica import replica as module
from deployments.replica.replica import StageReplica
from deployments.replica.weight_swap import SwappableStage
from testbed.servers.serve_stand_in import ServeStandIn
from tests.support.components.families.other_weights import perturbed
from tests.support.stage_classes import stand_in

FAMILY = make_family("miniature")


@dataclass(frozen=True)
class Ask(Call[str]):
    """Which weights are served, after so many seconds."""

    stage = "denoiser"
    seconds: float = 0.0

    def work(self, grid):
        return Work(1, 1, 1)


class NamesItsFolder:
    """Stands in for the denoiser: answers with the folder of its weights."""

    made: ClassVar[list[str]] = []
    fails: Callable[[Family], bool] = staticmethod(lambda family: False)
    there = 0
    thread = ""  # in which the latest was made

    def __init__(self, family, *, device):
        NamesItsFolder.made.append(str(family.folder_of("denoiser")))
        if NamesItsFolder.fails(family):
            raise torch.OutOfMemoryError("no room")
        self._folder, NamesItsFolder.thread = str(family.folder_of("denoiser")), threading.current_thread().name
        NamesItsFolder.there += 1

    def run(self, call, progress):
        time.sleep(call.seconds)
        return self._folder

    def __del__(self):
        if hasattr(self, "_folder"):
            NamesItsFolder.there -= 1


@pytest.fixture
def replica(monkeypatch):
    stand_in(monkeypatch, "denoiser", NamesItsFolder)
    monkeypatch.setattr(NamesItsFolder, "made", [])
    monkeypatch.setattr(NamesItsFolder, "fails", staticmethod(lambda family: False))
    gc.collect()  # what earlier tests left
    monkeypatch.setattr(NamesItsFolder, "there", 0)
    return StageReplica(FamilyArgs(name="miniature"), "denoiser")


@pytest.fixture(scope="module")
def other(tmp_path_factory):
    return perturbed(tmp_path_factory.mktemp("weights") / "other", "denoiser")


async def asked(replica, seconds=0.0):
    return (await replica.run(Order("ask", Ask(seconds)))).open()


def for_weights(fingerprint):
    return ForJob(Claim("video_1", 1, "a"), "file:///nowhere", fingerprint, "identity", "scope")


def test_running_calls_keep_the_old_weights_and_the_next_call_has_the_new(replica, other):
    async def swap():
        await replica.reconfigure({"threads": 1})
        before = [asyncio.ensure_future(asked(replica, 0.2)) for _ in range(2)]
        await asyncio.sleep(0.05)
        await replica.reconfigure({"threads": 1, "weights": str(other)})
        assert all(call.done() for call in before)
        return [*[await call for call in before], await asked(replica)]

    *before, after = asyncio.run(swap())
    assert set(before) == {str(FAMILY.weights)} and after == str(other)
    assert NamesItsFolder.thread.startswith("denoiser") and NamesItsFolder.there == 1


def test_a_call_is_refused_when_the_weights_change_while_it_waits(replica, other):
    async def late():
        family = replica._stage.prepare(str(other))
        busy = asyncio.ensure_future(asked(replica, 0.2))
        await asyncio.sleep(0.05)
        replica._thread.submit(replica._stage.load, family, str(other))
        with pytest.raises(WeightsChangedError, match="planned anew") as caught:
            await replica.run(Order("ask", Ask(), for_weights(FAMILY.fingerprint)))
        assert await busy == str(FAMILY.weights)
        return caught.value

    refusal = asyncio.run(late())
    assert (refusal.stage, refusal.fingerprint) == ("denoiser", with_weights(FAMILY, "denoiser", other).fingerprint)
    assert asyncio.run(replica.fingerprint()) == FAMILY.fingerprint != refusal.fingerprint


@pytest.mark.parametrize("said", ["a folder that is not there", "an option that is none", "weights that there is no room for"])
def test_a_replica_that_cannot_load_new_weights_serves_the_old_and_publishes_the_fault(said, replica, other, monkeypatch, caplog):
    asked_for = {
        "a folder that is not there": {"weights": "/nowhere/at/all"},
        "an option that is none": {"wights": str(other)},
        "weights that there is no room for": {"weights": str(other)},
    }
    monkeypatch.setattr(NamesItsFolder, "fails", staticmethod(lambda family: family.folder_of("denoiser") == other))
    cluster = ServeStandIn()
    replica = StageReplica(FamilyArgs(name="miniature"), "denoiser", cluster)

    async def spoil():
        await replica.reconfigure({})
        with caplog.at_level(logging.ERROR):
            await replica.reconfigure(asked_for[said])
        await replica.check_health()
        return await asked(replica)

    assert asyncio.run(spoil()) == str(FAMILY.weights)
    assert any("goes on with the weights" in record.message for record in caplog.records)
    last = cluster.weights["miniature", "denoiser"]
    assert last.fingerprint == FAMILY.fingerprint and "/nowhere/at" not in last.fault
    asyncio.run(replica.reconfigure({"threads": 1}))
    assert cluster.weights["miniature", "denoiser"].fault is None


def test_a_new_replica_raises_when_it_cannot_load_its_weights(replica):
    with pytest.raises(CheckpointError, match="/nowhere is no folder"):
        asyncio.run(replica.reconfigure({"weights": "/nowhere"}))
    with pytest.raises(ValidationError, match="weight"):
        asyncio.run(replica.reconfigure({"weight": "x"}))


@pytest.mark.parametrize(("said", "serves_on"), [(None, True), ({}, False)])
def test_a_replica_without_a_config_keeps_serving_when_its_first_config_is_wrong(said, serves_on, replica, monkeypatch):
    context = SimpleNamespace(_deployment_config=SimpleNamespace(user_config=said), replica_id=SimpleNamespace(unique_id="a"))
    monkeypatch.setattr("ray.serve.get_replica_context", lambda: context)
    begun = StageReplica(FamilyArgs(name="miniature"), "denoiser", ServeStandIn())
    with nullcontext() if serves_on else pytest.raises(CheckpointError):
        asyncio.run(begun.reconfigure({"weights": "/nowhere"}))
    assert asyncio.run(asked(begun)) == str(FAMILY.weights)


def test_the_same_weights_are_not_loaded_again(replica, other):
    for threads in (1, 2):
        asyncio.run(replica.reconfigure({"threads": threads, "weights": str(other)}))
    assert NamesItsFolder.made == [str(FAMILY.weights), str(other)]


class Cramped(SwappableStage):
    """A device without room for two."""

    def _has_memory_for_both(self):
        return False


def cramped(fails):
    stage = Cramped(FAMILY, "denoiser", device=torch.device("cpu"), ranks=None)
    stage.load(FAMILY, None)
    NamesItsFolder.fails = staticmethod(fails)
    return stage


def test_without_room_for_both_the_old_weights_are_dropped_first(replica, other):
    there = []
    before = NamesItsFolder.there
    stage = cramped(lambda family: there.append(NamesItsFolder.there - before) or False)
    stage.load(stage.prepare(str(other)), str(other))
    assert there == [0] and stage.weights == str(other)


def test_without_room_for_both_the_old_weights_are_loaded_again_when_the_new_ones_fail(replica, other):
    stage = cramped(lambda family: family.folder_of("denoiser") == other)
    with pytest.raises(torch.OutOfMemoryError):
        stage.load(stage.prepare(str(other)), str(other))
    assert stage.stage.run(Ask(), None) == str(FAMILY.weights) and stage.failure is None
    assert (stage.weights, stage.fingerprint) == (None, FAMILY.fingerprint)


def test_a_replica_that_cannot_load_its_old_weights_again_is_unhealthy(replica, other, monkeypatch):
    monkeypatch.setattr(module, "SwappableStage", Cramped)
    broken = StageReplica(FamilyArgs(name="miniature"), "denoiser")
    monkeypatch.setattr(NamesItsFolder, "fails", staticmethod(lambda family: True))
    with pytest.raises(torch.OutOfMemoryError):
        asyncio.run(broken.reconfigure({"weights": str(other)}))
    with pytest.raises(RuntimeError, match="stage denoiser is broken"):
        asyncio.run(broken.check_health())
