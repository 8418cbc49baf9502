"""Calibration recovers the stage times that a simulation used."""

from collections.abc import Sequence
from typing import Any

import numpy as np
import pytest

from aiprod.capacity.calibration import calibrate_from_jobs, calibrate_from_result
from aiprod.capacity.pools import Pools
from aiprod.capacity.serve_config import ServedConfig
from aiprod.capacity.simulation.model import QueueingModel
from aiprod.capacity.simulation.scenario import Scenario
from aiprod.capacity.simulation.simulator import simulate
from aiprod.capacity.time_fit import Sample, fit_line, stage_time
from aiprod.capacity.timing.times import Contention, Hop, Overhead, StageTime
from aiprod.capacity.traffic import Traffic
from aiprod_components.architectures import make_family
from aiprod_components.errors import InvalidRequestError
from deployments.config.view import ServeConfig
from deployments.jobs.work import task_graph_of
from deployments.service.parsing.body import Body
from deployments.service.parsing.request_reader import RequestReader
from tests.support.aiprod.capacity.settings import DRAFT, STAGES, cpu_pools, gpu_pools, setting, times

FAMILY = make_family("miniature").without_audio()
SERVED = ServedConfig(ServeConfig({"applications": []}), {"miniature": FAMILY}, {}, 2)
# First requests that run alone, then a crowd.
TIMES = [*range(0, 400, 40), *(400 + 3.1 * number for number in range(40))]
ROW = {"class": "small", "at": 0, "latency": 1, "status": "completed"}
LINE = {"step": "draft", "stage": "denoiser", "queued_seconds": 0.1}
BIG = {**DRAFT, "size": "128x128"}


def trace(at: Sequence[float] = TIMES) -> Traffic:
    """Two classes of requests; the second one arrives 20 seconds later."""
    classes = [
        {"name": "small", "request": DRAFT, "arrival": {"kind": "at", "seconds": list(at)}},
        {"name": "big", "request": BIG, "arrival": {"kind": "at", "seconds": [20 + each for each in at]}},
    ]
    return Traffic.model_validate({"name": "trace", "seconds": 3000, "classes": classes})


def fetch_nothing(video: str) -> list[dict[str, Any]]:
    raise AssertionError(f"{video} has its stages in its row")


def measured(traffic: Traffic, pools: Pools, *, exponent: float) -> dict[str, Any]:
    """Simulate a load test. The steps of videos that overlapped are stretched equally, to the simulated total."""
    per_unit = {stage: {"seconds_per_unit": 0.002, "seconds_per_call": 0.1} for stage in STAGES}
    overhead = Overhead(before=0.05, held=0.08, after=0.07)
    world = times(stages={"miniature": per_unit}, contention=Contention(exponent=exponent), hop=Hop(seconds=0.05), overhead=overhead)
    whole = setting(of=traffic, pools=pools, at=world)
    model, arrival_table = whole.model([1] * len(whole.deployments)), traffic.arrival_table()
    outcome = simulate(model, arrival_table)
    alone = np.array([sum(visit.mean_seconds for visit in visits) for visits in model.visits_by_class])[arrival_table.class_index]
    latency = outcome.done_at - arrival_table.arrived_at
    met = ~np.isclose(latency, alone + 0.2 + 5 * 0.05)
    stretch = np.where(met, (outcome.busy_seconds.sum() - alone[~met].sum()) / max(alone[met].sum(), 1e-9), 1.0)
    return {
        "rows": [
            _row(whole, model, int(kind), *of)
            for kind, *of in zip(arrival_table.class_index, arrival_table.arrived_at, latency, stretch, strict=True)
        ]
    }


def _row(whole: Scenario, model: QueueingModel, kind: int, at: float, latency: float, stretch: float) -> dict[str, Any]:
    steps = zip(whole.graphs[kind].tasks, model.visits_by_class[kind], strict=True)
    lines = [
        {"step": task.step, "stage": task.stage, "queued_seconds": 0.05, "run_seconds": visit.mean_seconds * stretch}
        for task, visit in steps
    ]
    return {"class": whole.traffic.classes[kind].name, "at": float(at), "latency": float(latency), "status": "completed", "stages": lines}


@pytest.mark.parametrize("exponent", [0.7, 1.4])
def test_times_hops_overhead_and_contention_are_recovered(exponent: float) -> None:
    traffic = trace()
    found = calibrate_from_result(measured(traffic, cpu_pools(), exponent=exponent), traffic, SERVED, cpu_pools(), stages_of=fetch_nothing)
    assert found.used_videos == len(TIMES) * 2 and found.skipped_videos == 0
    denoiser = found.times.of("miniature", "denoiser")
    assert len(denoiser.points) == 2
    assert all(seconds == pytest.approx(0.1 + 0.002 * units, rel=0.001) for units, seconds in denoiser.points)
    assert found.times.hop.seconds == pytest.approx(0.05, rel=0.01)
    assert found.times.overhead.before + found.times.overhead.held + found.times.overhead.after == pytest.approx(0.2, rel=0.02)
    assert found.times.contention.exponent == pytest.approx(exponent, abs=0.02)


def test_the_exponent_is_1_when_no_videos_overlap() -> None:
    traffic = trace(at=[100.0 * number for number in range(20)])
    found = calibrate_from_result(measured(traffic, cpu_pools(), exponent=1.4), traffic, SERVED, cpu_pools(), stages_of=fetch_nothing)
    assert "40 of 40 requests" in found.times.source
    assert found.times.contention.exponent == 1.0


def test_all_videos_are_used_when_no_cores_are_shared() -> None:
    traffic = trace()
    found = calibrate_from_result(measured(traffic, cpu_pools(), exponent=0.0), traffic, SERVED, gpu_pools(), stages_of=fetch_nothing)
    assert found.times.contention.exponent == 1.0
    assert "100 of 100 requests of trace" in found.times.source


def test_the_checks_of_a_server_with_moderation_are_no_strange_steps() -> None:
    traffic = trace()
    result = measured(traffic, cpu_pools(), exponent=1.0)
    expected = calibrate_from_result(result, traffic, SERVED, gpu_pools(), stages_of=fetch_nothing)
    for row in result["rows"]:
        row["stages"].append({"step": "check_video", "stage": "moderator", "queued_seconds": 0.0, "run_seconds": 0.1})
    assert calibrate_from_result(result, traffic, SERVED, gpu_pools(), stages_of=fetch_nothing) == expected


def test_receipts_missing_in_the_rows_are_fetched() -> None:
    traffic, asked = trace(), list[str]()
    result = measured(traffic, cpu_pools(), exponent=1.0)
    lines = {f"video_{number}": row.pop("stages") for number, row in enumerate(result["rows"])}
    for number, row in enumerate(result["rows"]):
        row["id"] = f"video_{number}"

    def stages_of(video: str) -> list[dict[str, Any]]:
        asked.append(video)
        return lines[video]

    assert calibrate_from_result(result, traffic, SERVED, gpu_pools(), stages_of=stages_of).used_videos == 100
    assert asked == list(lines)


def test_cached_steps_do_not_count() -> None:
    traffic = trace()
    result = measured(traffic, gpu_pools(), exponent=1.0)
    for row in result["rows"][::2]:
        row["stages"] = [{**line, "run_seconds": 0.0, "cache_hit": True} for line in row["stages"]]
    found = calibrate_from_result(result, traffic, SERVED, gpu_pools(), stages_of=fetch_nothing)
    assert min(seconds for _, seconds in found.times.of("miniature", "denoiser").points) > 0.05


@pytest.mark.parametrize(
    ("result", "message"),
    [
        ({}, "rows is missing"),
        ({"rows": [{"class": "small"}]}, r"rows\.0\.at is missing"),
        ({"rows": [{**ROW, "at": "soon"}]}, r"rows\.0\.at: .*got 'soon'.*load test"),
        ({"rows": [{**ROW, "latency": None}]}, r"rows\.0\.latency has no value"),
        ({"rows": [{**ROW, "class": "new"}]}, r"'new'.*small, big"),
        ({"rows": [ROW]}, r"rows\.0 has neither stages"),
        ({"rows": [{**ROW, "stages": [LINE]}]}, r"rows\.0\.stages\.0\.run_seconds is missing"),
        (
            {"rows": [{**ROW, "stages": [{**LINE, "run_seconds": 1, "step": "music"}]}]},
            r"step music.*plan",
        ),
        ({"rows": [{**ROW, "status": "failed"}]}, "ran alone; calibrate"),
    ],
)
def test_an_incomplete_result_is_refused(result: dict[str, Any], message: str) -> None:
    with pytest.raises(InvalidRequestError, match=message):
        calibrate_from_result(result, trace(), SERVED, cpu_pools(), stages_of=fetch_nothing)


def job(**fields: Any) -> dict[str, Any]:
    """A finished video as the API shows it."""
    body = {"model": "miniature", "pipeline": "distilled", "prompt": "a ball", "size": "64x64", "num_frames": 5, "fps": 16.0, "seed": 1}
    asked = RequestReader({"miniature": FAMILY}).read(Body(body | fields, is_json=True))
    graph = task_graph_of(asked.plan)
    lines = [{"step": task.step, "stage": task.stage, "queued_seconds": 0.02, "run_seconds": 0.001 * task.units} for task in graph.tasks]
    return {**body, "status": "completed", "stages": lines, "cost": round(sum(task.units for task in graph.tasks) / 1000, 3)}


def test_stage_times_come_from_a_servers_videos() -> None:
    jobs = [job(), {**job(), "status": "failed"}, job(pipeline="ti2vid_two_stages") | {"pipeline": "ti2vid_two_stages"}]
    found = calibrate_from_jobs(jobs, SERVED, source="a test")
    assert (found.used_videos, found.skipped_videos) == (2, 1)
    assert found.times.of("miniature", "denoiser").seconds(5000.0) == pytest.approx(5.0)
    assert found.times.hop.seconds == 0.02


def test_videos_with_hidden_settings_are_skipped() -> None:
    hidden = job(pipeline="ti2vid_two_stages", num_inference_steps=7) | {"pipeline": "ti2vid_two_stages"}
    assert calibrate_from_jobs([job(), hidden], SERVED, source="a test").used_videos == 1
    with pytest.raises(InvalidRequestError, match=r"none of its 1 .*receipts"):
        calibrate_from_jobs([hidden], SERVED, source="a test")


def test_a_line_is_fitted_only_when_amounts_of_work_differ_enough() -> None:
    assert fit_line([Sample(10, 3.0), Sample(20, 5.0), Sample(30, 7.0)]) == pytest.approx((1.0, 0.2))
    assert fit_line([Sample(10, 3.0), Sample(11, 3.3)]) == pytest.approx((0.0, 0.3))
    assert fit_line([Sample(10, 1.0), Sample(100, 20.0)]) == pytest.approx((0.0, 21 / 110))
    assert fit_line([Sample(10, 5.0), Sample(100, 4.0)]) == (4.5, 0.0)
    assert fit_line([Sample(0, 2.0), Sample(0, 4.0)]) == (3.0, 0.0)


def test_the_spread_is_measured() -> None:
    rng = np.random.default_rng(1)
    samples = [Sample(units, 0.01 * units * np.exp(rng.normal(-0.02, 0.2))) for units in (100.0, 300.0) for _ in range(500)]
    found = stage_time(samples)
    assert found.spread == pytest.approx(0.2, rel=0.05)
    assert found.seconds(300) == pytest.approx(3.0, rel=0.03) and found.seconds(200) == pytest.approx(2.0, rel=0.03)
    assert stage_time(samples[:1]).spread == 0.0


def test_time_is_interpolated_between_points_and_proportional_beyond() -> None:
    found = stage_time([Sample(100, 2.0), Sample(105, 2.0), Sample(300, 3.0)])
    assert found.points == ((102.5, 2.0), (300.0, 3.0))
    assert [found.seconds(units) for units in (51.25, 102.5, 201.25, 300, 600)] == pytest.approx([1.0, 2.0, 2.5, 3.0, 6.0])
    with pytest.raises(ValueError, match="must have increasing units"):
        StageTime(points=((2.0, 1.0), (1.0, 1.0)))
    with pytest.raises(ValueError, match="either points, or"):
        StageTime(points=((2.0, 1.0),), seconds_per_call=1.0)


def test_the_hosts_seconds_are_measured_apart():
    traffic = trace()
    result = measured(traffic, cpu_pools(), exponent=0.0)
    for row in result["rows"]:
        row["stages"][-1]["host_seconds"] = 3.0
    times = calibrate_from_result(result, traffic, SERVED, gpu_pools(), stages_of=fetch_nothing).times
    assert {seconds for _, seconds in times.of("miniature", "vae_decoder").host.points} == {3.0}
    assert times.of("miniature", "denoiser").host is None
