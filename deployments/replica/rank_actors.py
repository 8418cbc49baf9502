"""Start the ranks of a multi-GPU replica: the replica itself is rank 0, and each further placement group bundle gets an actor.

`serve_config.yaml` says how many there are: `placement_group_bundles: [{CPU: 1, GPU: 1}, {CPU: 1, GPU: 1}]`, `placement_group_strategy:
STRICT_PACK`, and `ray_actor_options: {num_cpus: 1, num_gpus: 1}` for the replica, which is in the first.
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


def ranks_here() -> Ranks | None:
    """Return one rank per bundle of this process's placement group, or None if it works alone. Raises ConfigError for several nodes."""
    group = get_current_placement_group() if ray.is_initialized() else None
    if group is None or group.bundle_count == 1:
        return None
    if (strategy := placement_group_table(group)["strategy"]) != ONE_NODE:
        raise ConfigError(f"placement_group_strategy is {strategy}, and ranks share their work on one node only; make it {ONE_NODE}")
    return Ranks(group.bundle_count, partial(RankHold, group), share=_share)


def _share(message: Message) -> Any:
    """Put a message into the object store. Given to each actor as an argument, it would be copied there for each."""
    return ray.put(message)


class RankActor:
    """Runs one rank other than 0."""

    def __init__(self, factory: bytes, setup: RankSetup) -> None:
        device = granted_device()  # before the factory's imports, which may use the GPU
        with reporting_progress():
            self._following = RankWorker(pickle.loads(factory), setup, device=device)

    def send(self, method: str, *arguments: Any) -> Any:
        is_well = False
        try:
            with reporting_progress() if method == "add" else nullcontext():  # which loads weights
                answer = getattr(self._following, method)(*arguments)
            is_well = True
        finally:
            if not is_well:  # an actor outlives its errors, and the other ranks would wait for it
                traceback.print_exc()
                os._exit(1)
        return answer

    def be(self) -> None:
        """Block forever, so that a waiting caller gets an error as soon as this process dies."""
        threading.Event().wait()


class RankHold:
    """Rank 0's handle to an actor, which ends with the replica that owns it."""

    def __init__(self, group: PlacementGroup, factory: Factory, setup: RankSetup) -> None:
        share = group.bundle_specs[setup.rank]
        remote: Any = ray.remote
        actor = remote(concurrency_groups={"being": 1})(RankActor).options(
            num_cpus=share.get("CPU", 0),
            num_gpus=share.get("GPU", 0),
            scheduling_strategy=PlacementGroupSchedulingStrategy(group, placement_group_bundle_index=setup.rank),
        )
        self._actor: Any = actor.remote(pickle.dumps(factory), setup)
        self._being = self._actor.be.options(concurrency_group="being").remote()
        self._asked = [self._actor.__ray_ready__.remote()]

    def send(self, method: str, *arguments: Any) -> None:
        self._asked.append(self._actor.send.remote(method, *arguments))

    def wait(self, timeout: float | None) -> Any:
        try:
            answers = ray.get(self._asked, timeout=timeout)
        except GetTimeoutError as error:
            raise UnavailableError(f"no answer within {timeout} s") from error
        except RayError as error:
            raise UnavailableError(f"its process has ended: {error}") from error
        self._asked = []
        return answers[-1] if answers else None

    def wait_for_end(self) -> None:
        ray.wait([self._being])

    def end(self) -> None:
        ray.kill(self._actor)
