"""Simulate shared processes, which are replicas that serve several stages on one GPU.

In such a process, a call's priority depends on the work left in the call's whole job. If not all networks fit on the GPU,
the process swaps weights in from RAM before a call.
"""

from collections.abc import Sequence
from dataclasses import dataclass, replace
from functools import cached_property

from aiprod.capacity.simulation.replicas import NO_HISTORY, Replica, Replicas, SimulatedCall
from deployments.scheduling.policy import charge, choose
from deployments.scheduling.state import Device, History, WholeJob


@dataclass
class SharedProcessState:
    """Holds the state of one simulated shared process: which weights are on its GPU, and its scheduler's history."""

    loaded_networks: tuple[str, ...] = ()  # the swappable networks that are on the GPU now
    loaded_at: float = 0.0  # the simulated time at which their loading ends
    load_seconds: float = 0.0
    history: History = NO_HISTORY

    def has_weights_for(self, call: SimulatedCall) -> bool:
        """Return whether a call can run without swapping weights in."""
        # The call must need no swappable network, or exactly those on the GPU.
        return call.visit.swapped_networks in ((), self.loaded_networks)


class SharedReplicas(Replicas):
    """Simulates replicas that each serve several stages in one process."""

    @cached_property
    def _process_states(self) -> list[SharedProcessState]:
        """Each replica's state, by its number."""
        return [SharedProcessState() for _ in range(self._stage_queue.replicas)]

    def _unloaded(self, replica: Replica, call: SimulatedCall) -> frozenset[str]:
        """Return `{call.stage_id}` if the call's weights are not on the replica's GPU, and otherwise an empty set."""
        return frozenset(() if self._process_states[replica.number].has_weights_for(call) else [call.stage_id])

    def _calls_by_priority(self, replica: Replica, now: float) -> list[SimulatedCall]:
        """Return a replica's calls in the order in which the real scheduler would run them."""
        loaded = self._process_states[replica.number]
        device = Device(
            is_shared=True,
            unloaded=frozenset(call.stage_id for call in replica.calls if not loaded.has_weights_for(call)),
            moved_at=loaded.loaded_at,
            move_seconds=loaded.load_seconds,
            # For each job: when it began, and the seconds of work left in this call and in its other calls.
            jobs={call.job: WholeJob(call.job_began_at, call.expected_seconds + call.other_calls_seconds) for call in replica.calls},
        )
        ranked, loaded.history = choose(replica.calls, loaded.history, device, now=now)
        return ranked

    def _stays_first(self, first: SimulatedCall, calls: Sequence[SimulatedCall]) -> bool:
        """Return whether no other call can become more urgent than `first`, so that all its steps can be simulated at once."""
        return all(call is first or call.expected_seconds >= first.expected_seconds + first.other_calls_seconds for call in calls)

    def _prepare(self, replica: Replica, calls: Sequence[SimulatedCall], now: float) -> float:
        """Swap in the weights for these calls if needed, and return the seconds that this takes."""
        loaded = self._process_states[replica.number]
        first = calls[0]
        # Without a last job the policy never waits for a call that is on its way.
        loaded.history = replace(charge(loaded.history, first, seconds=0.0, now=now), last=None)
        if loaded.has_weights_for(first):
            return 0.0
        loaded.loaded_networks = first.visit.swapped_networks
        loaded.load_seconds = first.visit.swap_in_seconds
        loaded.loaded_at = now + loaded.load_seconds
        return loaded.load_seconds
