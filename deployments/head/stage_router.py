"""Route a call to one of a stage's replicas: an idle one, or else the one with the least work left.

Serve runs a copy of this router in each caller, such as a dispatcher. Each copy estimates the replicas' loads from
three sources:

1. The calls that this caller has sent.
2. The stats that replicas publish through Serve's controller. Only this source needs Ray's head.
3. Probes: the router asks the most promising replicas how many calls they have.

Two callers should rarely pick the same idle replica. So the replicas are divided among the callers, and each caller
prefers the replicas that are assigned to it.

Serve's own `CapacityQueueRouter` is not used, because it considers neither remaining work nor LoRAs. It also needs an
extra actor for each deployment, whereas this router needs none.

Serve's controller imports this module, so keep its imports small.
"""

import asyncio
import heapq
import math
import random
import time
from collections import deque
from dataclasses import dataclass, field, replace
from typing import Any

from ray.exceptions import RayError
from ray.serve.request_router import FIFOMixin, PendingRequest, ReplicaID, RequestRouter, RunningReplica

from deployments.head.own_replica import replica_rank
from deployments.scheduling.routing import Demand, Load, divide_replicas, routing_key

MAX_PARALLEL_PROBES = 8  # how many of the most promising replicas are probed at the same time
MIN_PROBE_INTERVAL_SECONDS = 0.25  # a busy replica is not probed again if its last probe is more recent than this
PROBE_TIMEOUT_SECONDS = 1.0
UNRESPONSIVE_SECONDS = 10.0  # how long a replica is avoided after it did not respond to a probe
CONFIRM_TIMEOUT_SECONDS = 5.0  # if a replica has neither accepted nor refused a call after this long, the call counts as cancelled
BORROW_DELAY_SECONDS = 0.05  # how long a call waits before it takes an idle replica that is assigned to another caller


@dataclass(eq=False)
class _ReplicaState:
    """Holds what a caller knows about one replica."""

    replica: RunningReplica
    load: Load = field(default_factory=Load)  # the caller's current estimate
    published: dict[str, Any] = field(default_factory=dict[str, Any])  # the replica's last published routing stats
    asked_at: float = -math.inf  # when the replica was last probed
    unresponsive_until: float = -math.inf  # after an unanswered probe, the replica is avoided until this time
    # The times at which this caller sent the calls that the replica has not accepted or refused yet.
    unconfirmed: deque[float] = field(default_factory=deque[float])

    @property
    def is_unresponsive(self) -> bool:
        return time.monotonic() < self.unresponsive_until

    @property
    def is_full(self) -> bool:
        return self.load.calls >= self.replica.max_ongoing_requests

    def count_unconfirmed(self) -> int:
        """Drop the unconfirmed calls that have expired, and count the rest."""
        while self.unconfirmed and self.unconfirmed[0] < time.monotonic() - CONFIRM_TIMEOUT_SECONDS:
            self.unconfirmed.popleft()
        return len(self.unconfirmed)

    async def ask(self, *, cost: float) -> None:
        """Probe the replica for its number of calls, and update `load`.

        The replica may have calls that this caller did not know of. Each of them is assumed to cost `cost`.
        """
        on_their_way = self.count_unconfirmed()
        try:
            async with asyncio.timeout(PROBE_TIMEOUT_SECONDS):
                calls = await self.replica.get_queue_len(deadline_s=PROBE_TIMEOUT_SECONDS)
        except RayError, TimeoutError:
            self.unresponsive_until = time.monotonic() + UNRESPONSIVE_SECONDS
        else:
            self.load = self.load.with_calls(calls + on_their_way, cost=cost)
        self.asked_at = time.monotonic()


class StageRouter(FIFOMixin, RequestRouter):
    """Serve's router for stages, in each of their callers. While all replicas are full, calls wait in the order of their arrival."""

    def initialize_state(self, **options: Any) -> None:
        self.known: dict[ReplicaID, _ReplicaState] = {}
        self.choosing = asyncio.Lock()  # each choice must see the one before

    def update_replicas(self, replicas: list[RunningReplica]) -> None:
        by_name = sorted(replicas, key=lambda replica: replica.replica_id.unique_id)  # the same order in all callers
        self.known = {each.replica_id: self.known.get(each.replica_id) or _ReplicaState(each) for each in by_name}
        for replica in replicas:
            known = self.known[replica.replica_id]
            known.replica = replica
            if replica.routing_stats != known.published:
                known.published = replica.routing_stats
                known.load = Load.from_stats(replica.routing_stats)
                known.asked_at = -math.inf
        super().update_replicas(replicas)

    async def choose_replicas(
        self, candidate_replicas: list[RunningReplica], pending_request: PendingRequest | None = None
    ) -> list[list[RunningReplica]]:
        if pending_request is None:
            return [candidate_replicas]
        pending_request.routing_context.should_backoff = True
        if len(candidate_replicas) == 1 or pending_request.metadata.call_method != "run":
            return [random.sample(candidate_replicas, min(len(candidate_replicas), 2))]
        async with self.choosing:
            chosen = await self.choose_for(pending_request.args[0].demand, sent_at=pending_request.created_at)
        if chosen is not None:
            return [[chosen]]
        # Serve waits longer for their answers, and forgets those that have died.
        return [[known.replica for known in self.known.values() if known.is_unresponsive][:MAX_PARALLEL_PROBES]]

    async def choose_for(self, demand: Demand, *, sent_at: float) -> RunningReplica | None:
        """Return the best replica that has a free slot, and count the call as its own."""
        began_at = time.monotonic()
        # Without the head, only asking shows that another caller's call has ended.
        forgotten = heapq.nsmallest(MAX_PARALLEL_PROBES, self.answering(), key=lambda known: known.asked_at)
        asked: set[_ReplicaState] = set()  # each once, or a large pool's stream of published loads would never let a choice end
        while ranked := self.rank(demand):
            best, is_own = ranked[0]
            if best.load.calls:
                likeliest = {known for known, _ in ranked[:MAX_PARALLEL_PROBES]}.union(forgotten)
                doubtful = [known for known in likeliest - asked if known.asked_at < began_at - MIN_PROBE_INTERVAL_SECONDS]
            else:
                doubtful = [] if best in asked else [best]
                if doubtful and not is_own:
                    await asyncio.sleep(min(sent_at + BORROW_DELAY_SECONDS - time.time(), BORROW_DELAY_SECONDS))
            if not doubtful:
                return None if best.is_full else self.assign(best, demand)
            await asyncio.gather(*(known.ask(cost=demand.cost) for known in doubtful))
            asked.update(doubtful)
        return None

    def answering(self) -> set[_ReplicaState]:
        return {known for name, known in self.known.items() if name in self.curr_replicas and not known.is_unresponsive}

    def rank(self, demand: Demand) -> list[tuple[_ReplicaState, bool]]:
        """Return the replicas that answer, the best first, each with whether it is of this caller's share."""
        caller, callers = replica_rank()
        own, others = divide_replicas(list(self.known.values()), caller=caller, callers=callers)
        answering = self.answering()
        ranked = [known for known in (*own, *others) if known in answering]
        ranked.sort(key=lambda known: (known.is_full, routing_key(known.load, demand)))
        share = set(own)
        return [(known, known in share) for known in ranked]

    def assign(self, known: _ReplicaState, demand: Demand) -> RunningReplica:
        super().on_new_queue_len_info(known.replica.replica_id, known.load.calls)  # or Serve would ask once more
        known.load = replace(known.load.with_calls(known.load.calls + 1, cost=demand.cost), loras=demand.loras or known.load.loras)
        known.unconfirmed.append(time.monotonic())
        return known.replica

    def on_new_queue_len_info(self, replica_id: ReplicaID, num_ongoing_requests: int) -> None:
        """Note that a replica has accepted or refused a call."""
        super().on_new_queue_len_info(replica_id, num_ongoing_requests)
        if (known := self.known.get(replica_id)) is None:
            return
        known.unresponsive_until = -math.inf
        if known.unconfirmed:
            known.unconfirmed.pop()  # the newest, so that one which is never confirmed expires
        if num_ongoing_requests >= known.replica.max_ongoing_requests:
            known.asked_at = -math.inf  # other callers may have filled it

    def on_request_completed(self, replica_id: ReplicaID, internal_request_id: str) -> None:
        if (known := self.known.get(replica_id)) is not None:
            known.load = known.load.with_calls(max(known.load.calls - 1, 0), cost=0.0)
