"""the results of the control plane's measurements -> their sections of docs/speed.md"""

import math
from collections.abc import Mapping
from typing import Any

from benchmarks.measuring import measured, read, table

COSTS = """
## A job without work

Jobs of six steps whose stages return at once, by `POST /v1/videos/sync`, in turns with a bare chain of six Serve calls: medians of
{repeats} rounds of {jobs}. CPU time is that of all the server's processes and PostgreSQL, less what they use idle. {measured}

"""
QUEUE = """
## A long queue

The table has the milliseconds of each operation of the job store, with ten tenants. A "look" is one query that serves {watched} watchers.
Queue positions are counted in the background, for at most a thirtieth of the time. {measured}

"""
TENANTS = """
## Tenants side by side

Creating or claiming a job locks only rows of its tenant. Here {tenants} tenants each create one job after the other for {seconds:g} s,
while {dispatchers} dispatchers claim them. Each commit that has written holds its locks for {delay} ms more, because PostgreSQL waits for a
delayed standby. The command is `python -m benchmarks.control_plane tenants`. {measured}

"""
LOAD = """
## Under load

On PostgreSQL, {jobs:,} jobs without work ran in a row, while {waiting:,} more waited and {watchers:,} clients streamed
events. {made:,} were completed at their first attempt and have their file, the database had {rows:,} jobs, and {saw:,} watchers saw
theirs complete. {measured}

Megabytes of each kind of process (USS), after each fifth of the jobs:

"""
NEEDS = """
## What a cluster needs

*Computed* from the CPU time of a job on PostgreSQL above, for short videos of {seconds} GPU seconds, with each process at most half busy.
Longer videos need fewer, but add a report every 5 s. An ingress comes with a proxy, and holds at most 2,000 streams. Add one
replica of each to survive a loss.

"""
FIRST = """
The dispatcher is the first bottleneck, since it is one Python thread; add replicas of it. No lock is shared by all jobs. But one
tenant's jobs are created one at a time. With the times of the long queue above, a tenant can create about {rate:.0f} jobs a second, and a
slower disk or network lowers that. No run had more than eight dispatchers, so the limits of Ray's head are not known.
"""
GPU_SECONDS, BUSY = 30, 0.5


def sections() -> str:
    costs, queue = read("control_plane"), read("control_plane_queue")
    tenants = _tenants(read("control_plane_tenants"))
    return _costs(costs) + _queue(queue) + tenants + _load(read("control_plane_load")) + _needs(costs, queue)


def _costs(result: Mapping[str, Any]) -> str:
    rows = [
        (
            name,
            f"{(job := case['server'])['cpu']:.0f} ms",
            f"{case['chain']['cpu']:.0f} ms",
            f"{job['cpu'] / case['chain']['cpu']:.2f}",
            *(f"{job[count]:.1f}" for count in ("calls", "transactions", "statements", "jobs a second")),
        )
        for name, case in result["cases"].items()
    ]
    heads = ("", "CPU of a job", "of the chain", "ratio", "Serve calls", "transactions", "statements", "jobs a second")
    return COSTS.format(**result, measured=measured(result)) + table(heads, rows)


def _queue(result: Mapping[str, Any]) -> str:
    kinds = {"create": "create", "place": "position", "claim": "claim", "finish": "finish", "watch": "look", "count": "count of positions"}
    rows = [
        (database, f"{int(length):,}", *(f"{times[kind]:.1f}" for kind in kinds))
        for database, lengths in result["milliseconds"].items()
        for length, times in lengths.items()
    ]
    return QUEUE.format(**result, measured=measured(result)) + table(("", "waiting", *kinds.values()), rows)


def _tenants(result: Mapping[str, Any]) -> str:
    case = result["cases"]["a lock for each tenant"]
    row = (f"{case['created']:.0f}", f"{case['claimed']:.0f}", f"{case['fewest']:.0f} to {case['most']:.0f}")
    text = TENANTS.format(**result, measured=measured(result))
    return text + table(("created a second", "claimed a second", "claimed a second of each tenant"), [row])


def _load(result: Mapping[str, Any]) -> str:
    samples = result["megabytes"]
    rows = [(kind, *(each[kind] for each in samples)) for kind in samples[0]]
    text = LOAD.format(**result, saw=result["watchers_saw"].get("completed", 0), measured=measured(result))
    return text + table(("", *(str(number + 1) for number in range(len(samples)))), rows)


def _needs(costs: Mapping[str, Any], queue: Mapping[str, Any]) -> str:
    job, (*_, longest) = costs["cases"]["postgresql"]["server"], queue["milliseconds"]["postgresql"].values()
    rows = [
        (
            f"{gpus:,}",
            f"{(rate := gpus / GPU_SECONDS):.0f}",
            *(math.ceil(rate * job[f"cpu {kind}"] / 1000 / BUSY) for kind in ("ingress", "dispatcher", "postgres")),
            f"{rate * job['transactions']:,.0f}",
        )
        for gpus in (100, 1000, 10_000)
    ]
    heads = ("GPUs", "jobs a second", "ingresses", "dispatchers", "PostgreSQL's cores", "transactions a second")
    return NEEDS.format(seconds=GPU_SECONDS) + table(heads, rows) + FIRST.format(rate=1000 / longest["create"])
