"""the stages that jobs wait for, and what their replicas do -> whether this dispatcher's calls still reach them

Serve routes calls in the caller's process. A router that takes a live replica for dead, or misses a new one, lets calls wait for ever,
while heartbeats keep their jobs from other dispatchers. A new process has new routers, so a stalled dispatcher fails its health check.
Replicas are asked here by their actors' names, past those routers.
"""

import asyncio
from collections.abc import Callable, Mapping, Set
from typing import Any

import ray
from ray.exceptions import RayError
from ray.serve.context import _get_global_client  # pyright: ignore[reportPrivateUsage]

from deployments.jobs.records import Claim

LOOKS = 4  # in a row, at which a job waits for idle stages
ANSWER_SECONDS = 5.0

Stage = tuple[str, str]  # family and stage


def find_idle(stages: Set[Stage]) -> set[Stage]:
    """Return those stages that have running replicas, none of which has a call. Asks Serve's controller, so not in an event loop."""
    if not ray.is_initialized() or (client := _get_global_client(raise_if_no_controller_running=False)) is None:
        return set()
    applications = client.get_serve_details()["applications"]

    def is_idle(family: str, stage: str) -> bool:
        try:
            replicas = applications[family]["deployments"][stage]["replicas"]
            if not any(each["state"] == "RUNNING" for each in replicas):
                return False
            # Those that are being stopped, too: they finish their calls first.
            actors: list[Any] = [ray.get_actor(each["actor_name"], "serve") for each in replicas if each["state"] != "STARTING"]
            return not any(ray.get([actor.get_num_ongoing_requests.remote() for actor in actors], timeout=ANSWER_SECONDS))
        except (KeyError, ValueError, RayError):  # not deployed, or a replica is dead or hangs: Serve replaces it
            return False

    return {stage for stage in stages if is_idle(*stage)}


class StallWatch:
    """Notices a job that waits for stages which neither report nor have a call. `fault` names them for as long as it does."""

    def __init__(self, find_idle: Callable[[Set[Stage]], set[Stage]] = find_idle) -> None:
        self._find_idle = find_idle
        self._heard = set[Stage]()
        self._looks: dict[Claim, int] = {}
        self.fault: str | None = None

    def hear(self, stage: Stage) -> None:
        """Note a report, also one about another dispatcher's job: a stage with a long queue may be idle for a moment."""
        self._heard.add(stage)

    async def look(self, awaited: Mapping[Claim, Set[Stage]]) -> None:
        """Count for each job the looks in a row at which all stages that it waits for are silent and idle."""
        heard, self._heard = self._heard, set()
        silent = {claim: stages for claim, stages in awaited.items() if stages and stages.isdisjoint(heard)}
        idle = await asyncio.to_thread(self._find_idle, set[Stage]().union(*silent.values())) if silent else set[Stage]()
        self._looks = {claim: self._looks.get(claim, 0) + 1 for claim, stages in silent.items() if stages <= idle}
        self.fault = None
        for claim, looks in self._looks.items():
            if looks >= LOOKS:
                names = ", ".join(sorted(map("/".join, silent[claim])))
                self.fault = f"the calls of job {claim.id} do not reach {names}, whose replicas are idle"
