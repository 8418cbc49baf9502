"""Compute how long each call of a request takes: alone, in a batch, and on several GPUs.

The input is a rehearsal: a run of the request without weights, which counts its kernels (`capacity/rehearsal`).
"""

from collections.abc import Mapping, Sequence

from aiprod.capacity.gpus import GPUKind
from aiprod.capacity.layouts.costs import USUAL_BATCH_SIZE, CallCost
from aiprod.capacity.rehearsal.runner import Rehearsal, StageNeeds
from aiprod.capacity.simulation.graph import sampling_of
from aiprod.capacity.timing.exchanges import Parallelism, decoding_seconds, parallelism_of
from aiprod_components.calls import DecodeVideo
from aiprod_components.families.base import Family
from aiprod_components.plan import Plan
from aiprod_components.stage_table import SAMPLING_STAGES
from aiprod_components.stages.distributed.subgroup_sizes import subgroup_sizes
from deployments.jobs.work import task_graph_of

ENCODING_CORES = 2  # CPU cores assumed to encode one video file


def seconds_at_full_load(family: Family, stage: str, needs: StageNeeds, gpu: GPUKind) -> float:
    """Return a stage's seconds per request when its queue is always full. `needs` is the stage's work in the rehearsal.

    The result is the GPU's time, or the CPU's time to launch the kernels if that is longer. A sampling stage launches
    each kernel once for a whole batch, so its launch time is divided by the batch size.
    """
    batch_size = USUAL_BATCH_SIZE if stage in SAMPLING_STAGES and family.architecture.stages[stage].can_batch else 1
    return max(needs.gpu_seconds(gpu), needs.launch_seconds(gpu) / batch_size)


def calls_of(plan: Plan, rehearsals: Mapping[str, Rehearsal], gpus: Sequence[GPUKind], *, with_ranks: bool) -> tuple[CallCost, ...]:
    """Return the cost of each call of a rehearsed plan, on each of these GPUs, and `with_ranks` for each possible number of ranks.

    `rehearsals` has the rehearsal of each family that runs some of the plan's steps.
    """
    # How each family divides a sampler step among ranks.
    parallelisms = {name: parallelism_of(each.family) if with_ranks else Parallelism() for name, each in rehearsals.items()}
    calls: list[CallCost] = []
    for task, step in zip(task_graph_of(plan).tasks, plan.steps, strict=True):
        family = rehearsals[task.family].family
        needs = rehearsals[task.family].steps[step.name]
        parallelism = parallelisms[task.family]
        # The numbers of ranks, above 1, on which a call may run. `parallelism.rank_counts` lists how many ranks a replica may have.
        # The replica may give the call all of its ranks, or only a subgroup.
        rank_counts = sorted({size for count in parallelism.rank_counts for size in subgroup_sizes(count)} - {1})
        time_fraction_by_ranks: dict[str, dict[int, float]] = {}  # the call's relative time, by kind of GPU and by number of ranks
        # Samplers can run on several ranks, and so can the VAE decoder of a family that supports it.
        takes_ranks = task.stage in SAMPLING_STAGES or (type(step.call) is DecodeVideo and family.sharing_error(task.stage) is None)
        gpus_to_time = gpus if rank_counts and takes_ranks else ()
        for gpu in gpus_to_time:
            if isinstance(step.call, DecodeVideo):
                seconds = {size: decoding_seconds(step.call.video, needs, gpu, ranks=size) for size in rank_counts}
            else:
                seconds = {size: parallelism.seconds(step.call, plan.work_of(step), needs, gpu, ranks=size) for size in rank_counts}
            # Store each time as a fraction of the time on one GPU. If the time on one GPU is 0, the fraction is 1.
            time_fraction_by_ranks[gpu.timing_key] = {size: each / (needs.seconds(gpu) or each) for size, each in seconds.items()}
        cost = CallCost(
            stage=task.stage,
            family=None if step.other_family is None else task.family,
            inputs=task.inputs,
            steps=sampling_of(step.call)[0],  # the number of sampler steps
            units=task.units,
            input_bytes=task.input_bytes,
            seconds={gpu.timing_key: needs.seconds(gpu) for gpu in gpus},
            batched={gpu.timing_key: seconds_at_full_load(family, task.stage, needs, gpu) for gpu in gpus},
            on_ranks=time_fraction_by_ranks,
            host=needs.host_cpu_seconds / ENCODING_CORES,
        )
        calls.append(cost)
    return tuple(calls)
