"""Derive stage times (times.yaml) from the timings of finished videos, so that simulations match a real server.

The finished videos are used in two ways. A video that ran alone on the server shared no CPU cores and waited for no
other video. Such videos give the time of each step, the time of each "hop" (sending a call to its stage), and a job's
overhead outside its steps. Videos that ran at the same time give the contention: how much stages slow down when they
share cores.
"""

from collections import defaultdict
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any

import numpy as np
import yaml
from pydantic import BaseModel, Field, FiniteFloat, ValidationError

from aiprod.capacity.pools import Pools
from aiprod.capacity.serve_config import ServedConfig
from aiprod.capacity.simulation.graph import graphs_of
from aiprod.capacity.simulation.scenario import Scenario
from aiprod.capacity.simulation.simulator import simulate
from aiprod.capacity.time_fit import Sample, fit_line, stage_time
from aiprod.capacity.timing.times import Contention, Hop, Overhead, StageTime, Times
from aiprod.capacity.traffic import ArrivalTable, Traffic
from aiprod_components.calls.checks import MODERATOR
from aiprod_components.errors import InvalidRequestError
from aiprod_components.files.user_files import write_file
from aiprod_components.files.written_values import describe_validation_error
from deployments.jobs.work import Task, TaskGraph, task_graph_of
from deployments.service.parsing.body import Body
from deployments.service.parsing.request_reader import RequestReader

COMPLETED_STATUS = "completed"  # of a finished video in the API
# Only the total of a job's overhead is measured. The simulation splits that total by the two fractions below.
# The rest of the total is the time from the job's end until the client learns of it.
BEFORE_CLAIM_FRACTION = 0.25  # the time until a dispatcher can claim the job
IN_SLOT_FRACTION = 0.4  # the time in which the job is claimed, and so counts against the limit on running jobs
# Contention is modelled by one exponent (`times.Contention`); a larger exponent means more slowdown.
# The exponent is found by bisection between 0 and MAX_EXPONENT, in BISECTION_STEPS steps.
MAX_EXPONENT = 4.0
BISECTION_STEPS = 12
# If even MAX_EXPONENT slows the simulated steps by less than this factor, too few steps overlapped to fit an exponent.
MIN_SLOWDOWN = 1.05


class Receipt(BaseModel):
    """The timings of one step of a job, as the API returns them."""

    step: str
    stage: str
    queued_seconds: FiniteFloat
    run_seconds: FiniteFloat
    host_seconds: FiniteFloat = 0.0
    cache_hit: bool = False


class Row(BaseModel):
    """A request of a load test, which arrived `at` seconds after the start."""

    class_name: str = Field(alias="class")  # the kind of request, as the load test names it
    at: FiniteFloat
    latency: FiniteFloat  # seconds
    status: str
    id: str | None = None
    stages: list[Receipt] = []  # the timings of the job's steps


class LoadTest(BaseModel):
    """The fields of a load test's JSON result that calibration needs."""

    rows: list[Row] = Field(min_length=1)


@dataclass(frozen=True)
class Calibration:
    """Holds the measured times, and how many videos they come from."""

    times: Times
    used_videos: int
    skipped_videos: int


@dataclass(frozen=True)
class FinishedVideo:
    """Holds a finished video's planned steps (`graph`) and their timings. An unknown arrival or latency is NaN."""

    graph: TaskGraph
    receipts: Sequence[Receipt]
    arrived_at: float = float("nan")
    latency_seconds: float = float("nan")

    @property
    def calls(self) -> list[tuple[Task, Receipt]]:
        """The steps that were computed, and not found in the cache."""
        tasks = {task.step: task for task in self.graph.tasks}
        return [(tasks[receipt.step], receipt) for receipt in self.receipts if not receipt.cache_hit]

    @property
    def hops(self) -> list[Sample]:
        """For each computed step, the megabytes of its inputs and the seconds that it waited."""
        return [Sample(task.input_bytes / 1e6, receipt.queued_seconds) for task, receipt in self.calls]

    @property
    def unaccounted_seconds(self) -> float:
        """The seconds of its latency that neither steps nor hops explain."""
        seconds = {receipt.step: receipt.queued_seconds + receipt.run_seconds + receipt.host_seconds for receipt in self.receipts}
        ends: list[float] = []
        for task in self.graph.tasks:
            ends.append(max((ends[source] for source in task.inputs), default=0.0) + seconds.get(task.step, 0.0))
        return max(self.latency_seconds - max(ends), 0.0)


def calibrate_from_jobs(jobs: Sequence[Mapping[str, Any]], served: ServedConfig, *, source: str) -> Calibration:
    """Calibrate from a server's jobs. Those with settings that the API does not show are skipped; their cost reveals them.

    Raises InvalidRequestError when no job can be used.
    """
    reader = RequestReader(served.families)
    silent = RequestReader({name: family.without_audio() for name, family in served.families.items()})
    parsed = (_read_job(job, reader if _has_audio(job) else silent) for job in jobs)
    made = [video for video in parsed if video is not None]
    if not made:
        raise InvalidRequestError(
            f"server: none of its {len(jobs)} videos is finished and has all receipts; make some, then calibrate", field="server"
        )
    hops = [sample.seconds for each in made for sample in each.hops]
    hop = Hop(seconds=round(float(np.quantile(hops, 0.1)), 5)) if hops else Hop()  # the fastest ones, since the others include waiting
    return Calibration(Times(source=source, stages=_stage_times(made), hop=hop), len(made), len(jobs) - len(made))


def _has_audio(job: Mapping[str, Any]) -> bool:
    return any(line["stage"] == "audio_decoder" for line in job.get("stages") or ())


def _read_job(job: Mapping[str, Any], reader: RequestReader) -> FinishedVideo | None:
    if job.get("status") != COMPLETED_STATUS or not job.get("stages"):
        return None
    body = {name: job[name] for name in ("model", "pipeline", "prompt", "size", "num_frames", "fps", "seed") if job.get(name) is not None}
    try:
        graph = task_graph_of(reader.read(Body(body, is_json=True)).plan)
    except InvalidRequestError:
        return None
    receipts = [Receipt.model_validate(line) for line in job["stages"]]
    is_whole = {receipt.step for receipt in receipts} == {task.step for task in graph.tasks}
    same_cost = abs(sum(task.units for task in graph.tasks) / 1000 - (job.get("cost") or 0.0)) < 0.001
    return FinishedVideo(graph, receipts) if is_whole and same_cost else None


def calibrate_from_result(
    result: Any, traffic: Traffic, served: ServedConfig, pools: Pools, *, stages_of: Callable[[str], Sequence[Mapping[str, Any]]]
) -> Calibration:
    """Calibrate from a load test of this traffic. `stages_of` fetches the receipts of videos whose row has none.

    Raises InvalidRequestError when the result is invalid, or no video ran alone.
    """
    try:
        rows = LoadTest.model_validate(result).rows
    except ValidationError as error:
        field, message = describe_validation_error(result, error.errors()[0], LoadTest)
        raise InvalidRequestError(f"result: {message}; name a load test's JSON", field=field) from error
    made = list(_finished(rows, traffic, served, stages_of=stages_of))
    scenario = Scenario(traffic, served.families, Times(source="none", stages={}), pools, served.job_slots, served.limits)
    spans = [(row.at, row.at + row.latency) for row in rows]
    alone = [
        each for each in made if sum(start < each.arrived_at + each.latency_seconds and end > each.arrived_at for start, end in spans) == 1
    ]
    base = alone if scenario.shares_cores else made
    known = {(task.family, task.stage) for each in base for task, _ in each.calls}
    if lacking := [deployment for deployment in scenario.deployments if deployment not in known]:
        needed = "ran alone" if scenario.shares_cores else "finished"
        raise InvalidRequestError(
            f"result: no video that used {'.'.join(lacking[0])} {needed}; calibrate with a traffic that begins with single requests, "
            "such as examples/capacity/miniature/calibration.yaml",
            field="result",
        )
    source = f"{len(base)} of {len(rows)} requests of {traffic.name}"
    times = Times(source=source, stages=_stage_times(base), hop=_hop_of(alone), overhead=_overhead_of(alone))
    if scenario.shares_cores:
        times = times.model_copy(update={"contention": _contention(replace(scenario, times=times), rows, made)})
    return Calibration(times, len(made), len(rows) - len(made))


def _finished(
    rows: Sequence[Row], traffic: Traffic, served: ServedConfig, *, stages_of: Callable[[str], Sequence[Mapping[str, Any]]]
) -> Iterator[FinishedVideo]:
    """Yield the completed videos. Raises InvalidRequestError for rows of another traffic or another config."""
    graphs = dict(zip((each.name for each in traffic.classes), graphs_of(traffic, served.families), strict=True))
    for number, row in enumerate(rows):
        at = f"rows.{number}"
        if (graph := graphs.get(row.class_name)) is None:
            known = f"the traffic, which has {', '.join(graphs)}; name the traffic of this load test"
            raise InvalidRequestError(f"result: class {row.class_name!r} is not in {known}", field=f"{at}.class")
        if row.status != COMPLETED_STATUS:
            continue
        if not row.stages and row.id is None:
            raise InvalidRequestError(f"result: {at} has neither stages nor the id of its video; name a load test's JSON", field=at)
        receipts = row.stages or [Receipt.model_validate(line) for line in stages_of(str(row.id))]
        receipts = [receipt for receipt in receipts if receipt.stage != MODERATOR]  # their time counts as overhead
        steps = [task.step for task in graph.tasks]
        if strange := next((receipt.step for receipt in receipts if receipt.step not in steps), None):
            planned = f"the config's plan does not have; it has {', '.join(steps)}; name the config of the load test with --config"
            raise InvalidRequestError(f"result: {at} has the step {strange}, which {planned}", field=f"{at}.stages")
        yield FinishedVideo(graph, receipts, row.at, row.latency)


def _stage_times(made: Sequence[FinishedVideo]) -> dict[str, dict[str, Any]]:
    samples: dict[tuple[str, str], list[Sample]] = defaultdict(list)
    on_host: dict[tuple[str, str], list[Sample]] = defaultdict(list)
    for each in made:
        for task, receipt in each.calls:
            samples[task.family, task.stage].append(Sample(task.units, receipt.run_seconds))
            on_host[task.family, task.stage].append(Sample(task.units, receipt.host_seconds))
    found: dict[str, dict[str, Any]] = defaultdict(dict)
    for (family, stage), calls in samples.items():
        beside = on_host[family, stage]
        host = StageTime(points=stage_time(beside).points) if any(each.seconds for each in beside) else None
        found[family][stage] = stage_time(calls).model_copy(update={"host": host})
    return dict(found)


def _hop_of(alone: Sequence[FinishedVideo]) -> Hop:
    samples = [sample for each in alone for sample in each.hops]
    if not samples:
        return Hop()
    # Add a hop without payload, since otherwise a fit to hops of one size would start at 0 seconds.
    base, slope = fit_line([*samples, Sample(0.0, min(sample.seconds for sample in samples))])
    return Hop(seconds=round(base, 5), seconds_per_megabyte=round(slope, 5))


def _overhead_of(alone: Sequence[FinishedVideo]) -> Overhead:
    if not alone:
        return Overhead()
    unaccounted = float(np.median([each.unaccounted_seconds for each in alone]))
    fractions = {"before": BEFORE_CLAIM_FRACTION, "held": IN_SLOT_FRACTION, "after": 1 - BEFORE_CLAIM_FRACTION - IN_SLOT_FRACTION}
    return Overhead(**{name: round(fraction * unaccounted, 4) for name, fraction in fractions.items()})


def _contention(scenario: Scenario, rows: Sequence[Row], made: Sequence[FinishedVideo]) -> Contention:
    """Fit the exponent with which the simulated steps take as long in total as the measured ones."""
    measured = sum(receipt.run_seconds for each in made for _, receipt in each.calls)
    model = scenario.model([1] * len(scenario.deployments))
    arrival_table = _arrival_table_of(rows, scenario.traffic)

    def busy(exponent: float) -> float:
        machines = tuple(replace(machine, contention_exponent=exponent) for machine in model.machines)
        return float(simulate(replace(model, machines=machines), arrival_table).busy_seconds.sum())

    low, high = 0.0, MAX_EXPONENT
    if busy(high) < MIN_SLOWDOWN * busy(low):
        return Contention()
    for _ in range(BISECTION_STEPS):
        middle = (low + high) / 2
        low, high = (middle, high) if busy(middle) < measured else (low, middle)
    return Contention(exponent=round((low + high) / 2, 3))


def _arrival_table_of(rows: Sequence[Row], traffic: Traffic) -> ArrivalTable:
    """Return the arrivals of a load test. Requests that did not complete count as cancelled when they ended."""
    names = [each.name for each in traffic.classes]
    ordered = sorted(rows, key=lambda row: row.at)
    return ArrivalTable(
        np.array([row.at for row in ordered]),
        np.array([names.index(row.class_name) for row in ordered], dtype=np.int64),
        np.array([np.inf if row.status == COMPLETED_STATUS else row.at + row.latency for row in ordered]),
    )


def write_times(times: Times, path: Path) -> None:
    write_file(path, yaml.safe_dump(times.model_dump(mode="json", exclude_defaults=True), sort_keys=False, width=140))
