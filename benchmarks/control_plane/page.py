"""Format the control plane's results for benchmarks/control-plane.md."""

import math
from collections.abc import Mapping
from typing import Any

from aiprod.capacity.layouts.control_plane import (
    DISPATCHER_REPORT_SECONDS,
    INGRESS_POLL_SECONDS,
    TARGET_UTILIZATION,
    count_polls,
    count_reports,
)
from benchmarks.measuring import measured, read, table

COSTS = "Medians of {repeats} rounds of {jobs}. {measured}\n\n"
QUEUE = 'A "look" is one query that serves {watched} watchers. {measured}\n\n'
HISTORY = """\
Medians of {repeats} rounds, each of {requests} requests or one erasure. {measured}
The rows with a rewrite are of one erasure. A creation that has waited ten seconds gets a 503.

"""
TENANTS = """\
Here {tenants} tenants each create one job after the other for {seconds:g} s, while {dispatchers} dispatchers claim them.
Each commit that has written holds its locks for {delay} ms more, because PostgreSQL waits for a delayed standby.
{measured}

"""
LOAD = """\
On PostgreSQL, {jobs:,} jobs without work ran in a row, while {waiting:,} more waited and {watchers:,} clients streamed
events. {made:,} were completed at their first attempt and have their file, the database had {rows:,} jobs, and {saw:,} watchers saw
theirs complete. {measured}

Megabytes of each kind of process (USS), after each fifth of the jobs:

"""
ONE_TENANT = """
One tenant's jobs are created one at a time. With the times of [the long queue](#a-long-queue), that allows about {rate:.0f} jobs a second.
A slower disk or network lowers that.
"""
ROUTING = "Means of {rounds} rounds; the p95 is of {videos} videos at random times. {measured}\n\n"
FLOODS = {
    "flood http": "150 creates a second over HTTP",
    "flood grpc": "the same over gRPC",
    "flood of 50 keys": "the same with 50 keys",
    "flood of wrong keys": "the same with wrong keys",
    "pollers": "polls of 1,000 clients",
}
GPU_SECONDS = 30  # of a video; the page's text states this, and TARGET_UTILIZATION


def parts() -> dict[str, str]:
    """Return each part's text by its name."""
    costs = read("control_plane")
    queue = read("control_plane_queue")
    return {
        "control_plane costs": _costs(costs),
        "control_plane queue": _queue(queue),
        "control_plane history": _history(read("control_plane_history")),
        "control_plane tenants": _tenants(read("control_plane_tenants")),
        "control_plane load": _load(read("control_plane_load")),
        "control_plane soak": _soak(read("control_plane_soak")),
        "control_plane routing": _routing(read("control_plane_routing")),
        "control_plane overload": _overload(read("control_plane_overload")),
        "control_plane needs": _needs(costs, queue),
    }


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


def _history(result: Mapping[str, Any]) -> str:
    cases = {f"{database}, {int(jobs):,} jobs": case for database, sizes in result["cases"].items() for jobs, case in sizes.items()}
    first, *_ = cases.values()
    rows = [(f"CPU of {name}", *(f"{case['milliseconds'][name]:.0f} ms" for case in cases.values())) for name in first["milliseconds"]]
    in_seconds = {
        "erasure": f"CPU of erasing an end user with {result['jobs_per_user']} jobs",
        "slowest creation": "the slowest creation of a job during those erasures",
        "erasure with rewrite": "CPU of such an erasure with a rewrite",
        "slowest creation with rewrite": "the slowest creation meanwhile",
        "slowest poll": f"the slowest of {result['polls']} polls after {result['reports']} abandoned reports",
    }
    rows += [(name, *(f"{case[key]:.2f} s" for case in cases.values())) for key, name in in_seconds.items()]
    return HISTORY.format(**result, measured=measured(result)) + table(("", *cases), rows)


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


def _soak(result: Mapping[str, Any]) -> str:
    outcomes = ", ".join(f"{count:,} {name}" for name, count in sorted(result["outcomes"].items()))
    *_, last = result["bytes"].values()
    rows = [(kind, f"{last[kind] / 1e6:.0f} MB", f"{growth / 1000:.2f} kB") for kind, growth in result["bytes a job"].items()]
    text = f"{result['jobs']:,} jobs on {result['database']}: {outcomes}. {measured(result)}\n\n"
    return text + table(("", "memory at the end (USS)", "growth a job, over the second half"), rows)


def _routing(result: Mapping[str, Any]) -> str:
    rows = [
        (
            name,
            *(f"{case[f'idle when {gap}']:.2f}" for gap in ("spaced", "simultaneous")),
            f"{case['lone seconds']:.1f} s",
            f"{case['p95 seconds'] / case['lone seconds']:.2f}",
        )
        for name, case in result["cases"].items()
    ]
    heads = ("", "idle replicas, videos 0.1 s apart", "idle replicas, simultaneous", "a lone video", "p95 at 30 % load, relative to that")
    return ROUTING.format(**result, measured=measured(result)) + table(heads, rows)


def _overload(result: Mapping[str, Any]) -> str:
    cases = result["cases"].items()
    floods = [
        (
            f"{FLOODS[name]}, {database}",
            f"{sum(flood['flood'].values()):,}",
            f"{flood['flood'].get('unanswered', 0):,}",
            f"{flood['other_seconds']:.2f} s ({flood['slowest_seconds']:.2f})",
            f"{flood['health_seconds']:.2f} s",
            f"{100 * flood['busy']:.0f} %" if "busy" in flood and name != "flood of wrong keys" else "",
        )
        for name in FLOODS
        for database, flood in ((database, case[name]) for database, case in cases)
    ]
    heads = ("one tenant sends", "requests", "unanswered", "another tenant's create: median (slowest)", "`/healthz`", "GPU busy")
    downloads = [
        (
            f"{name}, {database}",
            f"{case['download CPU'][face]:.0f} ms",
            f"{case[f'paused {face}']['megabytes']:.0f} MB",
            f"{case[f'paused {face}']['download seconds']:.1f} s",
        )
        for face, name in (("http", "HTTP"), ("grpc", "gRPC"))
        for database, case in cases
    ]
    bursts = ", and ".join(f"{case['burst'].get('200', 0):,} on {database}" for database, case in cases)
    download_heads = ("30 MB over", "CPU of a download", "growth with 200 paused ones", "that tenant's next download")
    text = f"{measured(result)}\n\n{table(heads, floods)}\nOf 1,000 creates at once, it accepted {bursts}.\n\n"
    return text + table(download_heads, downloads)


def _needs(costs: Mapping[str, Any], queue: Mapping[str, Any]) -> str:
    job, (*_, longest) = costs["cases"]["postgresql"]["server"], queue["milliseconds"]["postgresql"].values()
    seconds = {
        "ingress": job["cpu ingress"] / 1000 + INGRESS_POLL_SECONDS * count_polls(GPU_SECONDS),
        "dispatcher": job["cpu dispatcher"] / 1000 + DISPATCHER_REPORT_SECONDS * count_reports(GPU_SECONDS),
    }
    rows = [
        (
            f"{gpus:,}",
            f"{(rate := gpus / GPU_SECONDS):.0f}",
            *(math.ceil(rate * each / TARGET_UTILIZATION) for each in seconds.values()),
            math.ceil(rate * job["cpu postgres"] / 1000 / TARGET_UTILIZATION),
            f"{rate * job['transactions']:,.0f}",
        )
        for gpus in (100, 1000, 10_000)
    ]
    heads = ("GPUs", "jobs a second", "ingresses", "dispatchers", "PostgreSQL's cores", "transactions a second")
    return table(heads, rows) + ONE_TENANT.format(rate=1000 / longest["create"])
