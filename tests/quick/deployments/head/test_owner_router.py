"""Test which dispatcher replicas Serve may route a call to."""

import asyncio
import time
from types import SimpleNamespace

import pytest

from deployments.head.owner_router import OWNER_ONLY_SECONDS, OwnerRouter

REPLICAS = [SimpleNamespace(replica_id=SimpleNamespace(unique_id=name)) for name in "abcdefgh"]


def chosen(method, *, owner, waited=-60):
    """Return the replicas that fifty calls may reach."""
    report = SimpleNamespace(job=SimpleNamespace(dispatcher=owner))
    call = SimpleNamespace(
        args=[report], metadata=SimpleNamespace(call_method=method), created_at=time.time() - waited, routing_context=SimpleNamespace()
    )

    async def choose():
        return [await OwnerRouter.choose_replicas(None, REPLICAS, call) for _ in range(50)]

    return {replica.replica_id.unique_id for ranks in asyncio.run(choose()) for rank in ranks for replica in rank}


def test_a_report_goes_to_its_jobs_dispatcher_alone():
    assert chosen("report", owner="c") == {"c"}


@pytest.mark.parametrize(("method", "owner", "waited"), [("wake", "c", -60), ("report", "gone", -60), ("report", "c", OWNER_ONLY_SECONDS)])
def test_other_calls_and_reports_for_a_lost_or_silent_dispatcher_go_to_any(method, owner, waited):
    assert len(chosen(method, owner=owner, waited=waited)) > 2
