"""Estimate the time and memory that models need for their expected requests, and plan a cluster's GPU layout from that.

`aiprod capacity` and `aiprod k8s init` share this code.
"""

from collections.abc import Mapping, Sequence
from itertools import islice
from pathlib import Path
from typing import Any

from aiprod.capacity.layouts import workload
from aiprod.capacity.layouts.costs import Costs, computed_from
from aiprod.capacity.layouts.latency import plan_for_goal, with_latencies
from aiprod.capacity.layouts.layout import LayoutChoice
from aiprod.capacity.layouts.planner import plan_layout
from aiprod.capacity.layouts.rehearsed_costs import rehearse_work
from aiprod.capacity.layouts.variants import costs_of, make_family_for_layout
from aiprod.capacity.pools import Pool, with_gpus
from aiprod.capacity.slo import Slo
from aiprod.capacity.timing.exchanges import MAX_RANKS
from aiprod.capacity.timing.times import Times
from aiprod.capacity.traffic import Traffic
from aiprod.cli.serving.generated_config import check_bfloat16
from aiprod.cli.sizing.options import MAX_JOBS
from aiprod_client.client import Client
from aiprod_components.errors import InvalidRequestError
from aiprod_components.families.base import Family
from aiprod_components.files.written_values import read_model


def find_costs(
    models: Sequence[Mapping[str, Any]],
    pools: Sequence[Pool],
    *,
    families: Sequence[Family] = (),
    request: Mapping[str, Any] | None = None,
    traffic: Path | None = None,
    server: str | None = None,
    times: Path | None = None,
    with_ranks: bool = False,
) -> Costs:
    """Return the time and memory of the models' stages, from a rehearsal: a dry run without weights.

    `models` has the args of each family. Pass `families` too if they are built already.
    `pools` describes the hardware: a pool is a set of equal nodes. `with_ranks` also considers replicas that span several GPUs.

    At most one of these three arguments describes the expected requests:
    - `request`: the fields of one typical request.
    - `traffic`: a file with a mix of requests.
    - `server`: the URL of a server, whose finished jobs serve as examples.

    The `server`'s jobs, or a `times` file, provide measured times, which replace the computed times. The measurements are
    assumed to come from the GPU of the first pool that has GPUs. Raises AiprodError.
    """
    _check_exclusive(request=request, traffic=traffic, server=server)
    _check_exclusive(server=server, times=times)
    gpu = with_gpus(pools)[0].gpu_kind
    families = families or [make_family_for_layout(args) for args in models]
    for family in families:
        check_bfloat16(family, [pool.gpu_kind for pool in with_gpus(pools)])
    names = [family.name for family in families]
    # Each entry is a request's body and its relative frequency. By default, all models are requested equally often.
    requests: list[workload.TypicalRequest] = [({"model": name, **(request or {})}, 1) for name in names]
    measured = {}
    source = computed_from(pool.gpu_kind for pool in with_gpus(pools))  # tells the user where the figures come from
    if traffic is not None:
        requests = workload.requests_of_traffic(read_model(traffic, Traffic))
    if server is not None:
        with Client(server) as client:
            jobs = [job.record for job in islice(client.iterate(), MAX_JOBS)]
        jobs = workload.finished_jobs(jobs, names)
        requests = workload.requests_of_jobs(jobs)
        measured = workload.seconds_of_jobs(jobs)
        source = f"the receipts of {len(jobs)} videos, taken to be from {gpu.name}"
    file_times = None if times is None else read_model(times, Times)
    if file_times is not None:
        measured = workload.seconds_of_times(file_times, requests, families)
        source = f"{file_times.source}, taken to be from {gpu.name}" if measured else source
    works = rehearse_work(models, families, pools, requests, with_ranks=with_ranks)
    works = [workload.with_measured(each, measured, gpu) for each in works]
    if file_times is None or not measured:
        return costs_of(works, source=source, is_measured=bool(measured))
    works = [workload.with_times(each, file_times, gpu) for each in works]
    return costs_of(works, source=source, is_measured=True).model_copy(update={"overhead": file_times.overhead})


def plan_cluster(costs: Costs, pools: Sequence[Pool], *, goal: Slo | None, traffic: Path | None, knows_nodes: bool) -> LayoutChoice:
    """Plan a deployment for each stage, and simulate the layout. If `knows_nodes` is false, a machine is assumed to have eight GPUs.

    Raises AiprodError.
    """
    arrivals = None if traffic is None else read_model(traffic, Traffic)
    if goal is None:
        return with_latencies(plan_layout(costs, pools, form="pools"), costs, arrivals)
    return plan_for_goal(costs, pools, goal, traffic=arrivals, form="pools", node_gpus=None if knows_nodes else MAX_RANKS)


def _check_exclusive(**options: object) -> None:
    given = [name for name, value in options.items() if value]
    if len(given) > 1:
        problem = f"--{given[0]} and --{given[1]} both say what the work is"
        raise InvalidRequestError(f"{problem}; leave one out", field=given[1])
