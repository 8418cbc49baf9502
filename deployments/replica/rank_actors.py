"""Start the ranks of a multi-GPU replica. The replica itself is rank 0, and each other rank is a Ray actor.

There is one rank for each bundle of the replica's placement group. For two ranks, a deployment in `serve_config.yaml` has:

    placement_group_bundles: [{CPU: 1, GPU: 1}, {CPU: 1, GPU: 1}]
    placement_group_strategy: STRICT_PACK
    ray_actor_options: {num_cpus: 1, num_gpus: 1}  # the replica itself, which uses the first bundle
"""

import os
import pickle
import threading
import traceback
from contextlib import nullcontext
from functools import partial
from typing import Any

import ray
from ray.exceptions import GetTimeoutError, RayError
from ray.util.placement_group import PlacementGroup, get_current_placement_group, placement_group_table
from ray.util.scheduling_strategies import PlacementGroupSchedulingStrategy

from aiprod_components.errors import ConfigError, UnavailableError
from aiprod_components.stages.distributed.rank_group import Factory, Ranks, RankSetup, RankWorker
from aiprod_components.stages.distributed.subgroup_steps import Message
from deployments.config.placement import ONE_NODE
from deployments.local.start_progress import reporting_progress
from deployments.replica.gpu.device import granted_device


def replica_ranks() -> Ranks | None:
    """Describe this replica's ranks, one for each bundle of its placement group. Return None if it has a single rank.

    Raises ConfigError if the placement strategy could spread the ranks over several nodes.
    """
    group = get_current_placement_group() if ray.is_initialized() else None
    if group is None or group.bundle_count == 1:
        return None
    if (strategy := placement_group_table(group)["strategy"]) != ONE_NODE:
        raise ConfigError(f"placement_group_strategy is {strategy}, and ranks share their work on one node only; make it {ONE_NODE}")
    launch_rank = partial(RankActorHandle, group)
    return Ranks(group.bundle_count, launch_rank, share=_share)


def _share(message: Message) -> Any:
    """Put a message for several ranks into the object store, and return the reference to send them.

    If the message itself were passed to each actor, Ray would store one copy for each.
    """
    return ray.put(message)


class RankActor:
    """The Ray actor that runs one rank other than 0. `factory` is the pickled function that builds the rank's part of the stage."""

    def __init__(self, factory: bytes, setup: RankSetup) -> None:
        device = granted_device()  # before unpickling the factory, whose imports may initialize CUDA
        with reporting_progress():
            self._worker = RankWorker(pickle.loads(factory), setup, device=device)

    def send(self, method: str, *arguments: Any) -> Any:
        """Call a method of this rank's worker, and return its result. Any error ends the process."""
        has_succeeded = False
        try:
            with reporting_progress() if method == "add" else nullcontext():  # `add` loads weights
                answer = getattr(self._worker, method)(*arguments)
            has_succeeded = True
        finally:
            if not has_succeeded:  # the actor would survive the error, and the other ranks would wait for it for ever
                traceback.print_exc()
                os._exit(1)
        return answer

    def be(self) -> None:
        """Block for as long as this process lives. Rank 0 waits for this call, and so notices at once when the process dies."""
        threading.Event().wait()


class RankActorHandle:
    """Starts the actor of one rank, and is rank 0's handle to it. Ray ends the actor when the replica ends."""

    def __init__(self, group: PlacementGroup, factory: Factory, setup: RankSetup) -> None:
        bundle = group.bundle_specs[setup.rank]
        remote: Any = ray.remote
        actor = remote(concurrency_groups={"being": 1})(RankActor).options(
            num_cpus=bundle.get("CPU", 0),
            num_gpus=bundle.get("GPU", 0),
            scheduling_strategy=PlacementGroupSchedulingStrategy(group, placement_group_bundle_index=setup.rank),
        )
        self._actor: Any = actor.remote(pickle.dumps(factory), setup)
        # `be` never returns, so it has its own thread (concurrency group). This reference resolves when the actor dies.
        self._until_death = self._actor.be.options(concurrency_group="being").remote()
        self._pending = [self._actor.__ray_ready__.remote()]

    def send(self, method: str, *arguments: Any) -> None:
        self._pending.append(self._actor.send.remote(method, *arguments))

    def wait(self, timeout: float | None) -> Any:
        try:
            answers = ray.get(self._pending, timeout=timeout)
        except GetTimeoutError as error:
            raise UnavailableError(f"no answer within {timeout} s") from error
        except RayError as error:
            raise UnavailableError(f"its process has ended: {error}") from error
        self._pending = []
        return answers[-1] if answers else None

    def wait_for_end(self) -> None:
        ray.wait([self._until_death])

    def end(self) -> None:
        ray.kill(self._actor)
