"""A plan has the fewest replicas that meet the SLO, their cost, and what breaks first."""

from dataclasses import replace
from typing import Any

import numpy as np
import pytest

from aiprod.capacity.plan import UNLIMITED_REPLICAS, CapacityPlan, Search, densest_part, make_plan, smallest
from aiprod.capacity.pools import Pools, count_gpus, hourly_cost
from aiprod.capacity.report import report_of
from aiprod.capacity.serve_config import ServedConfig
from aiprod.capacity.simulation.graph import graphs_of
from aiprod.capacity.simulation.model import QueueingModel, StageQueue, StageVisit
from aiprod.capacity.simulation.scenario import ReplicaLimits, Scenario, work_of
from aiprod.capacity.simulation.simulator import simulate
from aiprod.capacity.slo import parse_slo
from aiprod.capacity.timing.computed_times import with_estimated_times
from aiprod.capacity.timing.times import Overhead, StageTime
from aiprod.capacity.traffic import ArrivalTable, Traffic
from aiprod_components.architectures import make_family
from aiprod_components.architectures.ltx2.family import ltx2_without_weights
from aiprod_components.errors import InvalidRequestError
from deployments.config.view import ServeConfig
from tests.support.aiprod.capacity.lines import arrivals, tandem
from tests.support.aiprod.capacity.settings import DRAFT, SECONDS, STAGES, cpu_pools, gpu_pools, setting, times, traffic
from tests.support.wording import mentions

MONOLITH = {"accelerator": "H200", "price_per_hour": 6.0, "memory_gb": 141}
ONE_CALL = {("miniature", stage): ReplicaLimits(max_ongoing_calls=1) for stage in STAGES}
NOBODY = ServedConfig(ServeConfig({"applications": []}), {}, {}, 2)


def planned(slo: str = "p95=12s", **options: Any) -> CapacityPlan:
    return make_plan(setting(**options), parse_slo(slo))


def holds(of: Scenario, slo: str, replicas: tuple[int, ...]) -> bool:
    return (
        Search(of.model(), parse_slo(slo), of.traffic.arrival_table(), of.traffic.seconds, [UNLIMITED_REPLICAS] * len(replicas))
        .judge(replicas)
        .holds
    )


@pytest.mark.parametrize("slo", [pytest.param("p95=8s", marks=pytest.mark.slow), "p95=12s", "p95=60s", "p50=8s,p99=20s"])
def test_one_replica_less_anywhere_breaks_the_slo(slo: str) -> None:
    plan = planned(slo)
    assert plan.verdict.holds and holds(plan.scenario, slo, plan.replicas)
    assert max(plan.replicas) > 1
    for place, count in enumerate(plan.replicas):
        fewer = (*plan.replicas[:place], count - 1, *plan.replicas[place + 1 :])
        assert count == 1 or not holds(plan.scenario, slo, fewer), plan.scenario.deployments[place]


def test_a_tighter_slo_needs_more_replicas() -> None:
    assert sum(planned("p95=10s").replicas) > sum(planned("p95=20s").replicas)


def test_no_stage_is_overloaded_however_loose_the_slo() -> None:
    plan = planned("p95=1h")
    assert [stage["utilisation"] < 1 for stage in report_of(plan, NOBODY)["stages"]] == [True] * len(STAGES)
    assert plan.replicas_by_stage["denoiser"] >= len(plan.verdict.outcome.arrival_table) / 120 * SECONDS["denoiser"]


def test_an_slo_that_one_video_alone_breaks_is_refused_with_advice() -> None:
    with pytest.raises(InvalidRequestError, match=r"^slo: p95.*7\.2 s, above 5 s.*miniature\.denoiser"):
        planned("p95=5s")
    with pytest.raises(InvalidRequestError, match="set a latency"):
        planned("errors=1%")


def test_a_pool_of_twice_the_speed_needs_half_the_replicas() -> None:
    fast = gpu_pools().model_dump(mode="json")
    for pool in fast["pools"]:
        pool["speed"] = 2.0
    slow, quick = planned("p95=1h"), planned("p95=1h", pools=Pools.model_validate(fast))
    assert slow.replicas_by_stage["denoiser"] == pytest.approx(2 * quick.replicas_by_stage["denoiser"], abs=1)


def test_the_stage_closest_to_its_capacity_breaks_first() -> None:
    steady = traffic(seconds=600, arrival={"kind": "at", "seconds": [second / 0.74 for second in range(444)]})
    plan = make_plan(replace(setting(of=steady), limits=ONE_CALL), parse_slo("p95=8s"))
    # 2.96 seconds of denoising a second take three replicas, which are almost fully busy; the other stages have a quarter to spare.
    assert (plan.replicas_by_stage["denoiser"], plan.replicas_by_stage["refiner"], plan.replicas_by_stage["vae_decoder"]) == (3, 2, 1)
    assert plan.breaking_point.bottleneck == "miniature.denoiser" and plan.breaking_point.traffic_factor == pytest.approx(
        1 / 0.987, rel=0.015
    )
    assert plan.breaking_point.violations


def test_a_stage_whose_batches_pay_needs_fewer_replicas_unless_the_config_forbids_them() -> None:
    stages = {**times().stages["miniature"], "denoiser": StageTime(seconds_per_call=4.0, seconds_per_batch=0.45)}  # 0.5 s a step
    batched = setting(at=times(stages={"miniature": stages}))
    single = replace(batched, limits={("miniature", "denoiser"): ReplicaLimits(max_batch_size=1)})
    slo = parse_slo("p95=30s")
    assert make_plan(batched, slo).replicas_by_stage["denoiser"] <= 2 and make_plan(single, slo).replicas_by_stage["denoiser"] >= 4


def test_an_slo_that_never_breaks_reports_the_highest_factor_tried() -> None:
    plan = planned("p95=1h", of=traffic(arrival={"kind": "at", "seconds": [0.0]}))
    assert plan.breaking_point.traffic_factor is None and plan.breaking_point.max_tried_factor == 16.0 and set(plan.replicas) == {1}


def test_costs_count_whole_gpus_for_the_length_of_the_traffic() -> None:
    plan = planned("p95=12s")
    counts = plan.replicas_by_stage
    gpus = {"small": 1, "denoise": counts["denoiser"], "refine": counts["refiner"], "decode": -(-counts["vae_decoder"] // 2)}
    report = report_of(plan, NOBODY)
    assert {pool["name"]: pool["count"] for pool in report["pools"]} == gpus
    an_hour = 1.0 + 4.0 * gpus["denoise"] + 3.0 * gpus["refine"] + gpus["decode"]
    assert report["cost_per_hour"] == plan.cost_per_hour == pytest.approx(an_hour)
    assert report["cost_per_1000_videos"] == pytest.approx(an_hour / 30 * 1000 / report["arrivals"])


def test_monolith_replicas_are_planned_for_the_same_traffic() -> None:
    plan = planned("p95=12s", pools=gpu_pools(monolith=MONOLITH))
    assert plan.monolith is not None and plan.monolith.verdict is not None and plan.monolith.verdict.holds
    report = report_of(plan, NOBODY)["monolith"]
    # 7.2 seconds of work a second, at least.
    assert report["replicas"] >= 7.2 and report["cost_per_hour"] == 6.0 * report["replicas"]
    assert report["pools_cost_of_it"] == pytest.approx(plan.cost_per_hour / report["cost_per_hour"])


def test_a_monolith_that_does_not_fit_its_gpu_is_reported() -> None:
    small = gpu_pools(monolith={**MONOLITH, "memory_gb": 80}).model_dump(mode="json")
    small["pools"][1]["stages"]["denoiser"]["memory_gb"] = 81
    report = report_of(planned(pools=Pools.model_validate(small)), NOBODY)["monolith"]
    assert mentions(report["cannot"], "weights ... 81 GB ... H200 has 80")


def test_plans_for_shared_cores_include_their_contention() -> None:
    calm = planned("p95=1min", of=traffic(per_second=0.02, seconds=600), pools=cpu_pools())
    assert calm.verdict.holds and calm.cost_per_hour == 0.5
    # On two cores two videos at once are as long as one after the other.
    assert calm.verdict.outcome.quantile(1.0) > 7.2


def test_an_slo_that_shared_cores_cannot_meet_gives_the_best_possible_plan() -> None:
    plan = planned("p95=10s", of=traffic(per_second=0.13, seconds=600), pools=cpu_pools())
    assert not plan.verdict.holds and plan.breaking_point.traffic_factor == 1.0
    assert all(count <= 2 for count in plan.replicas)


def test_long_traffic_is_searched_at_its_densest_part_and_checked_whole(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("aiprod.capacity.plan.SEARCH_ARRIVALS", 60)
    busy = traffic(seconds=300)
    part = densest_part(busy.arrival_table())
    assert len(part) == 60 and part.arrived_at[0] == 0 and 60 / part.arrived_at[-1] > len(busy.arrival_table()) / 300
    plan = planned("p95=9s", of=busy)
    assert plan.verdict.holds and len(plan.verdict.outcome.arrival_table) == len(busy.arrival_table())


def two_kinds(cheap: list[float], long: list[float]) -> ArrivalTable:
    """Jobs of the first line, and of the second."""
    at = np.array([*cheap, *long])
    kind = np.array([0] * len(cheap) + [1] * len(long))
    order = np.argsort(at, kind="stable")
    return ArrivalTable(at[order], kind[order], np.full(len(at), np.inf))


def searching(slo: str, arrival_table: ArrivalTable, *, seconds: float) -> Search:
    model = QueueingModel((StageQueue("cheap"), StageQueue("long")), ((StageVisit(0, 0.01),), (StageVisit(1, 60.0),)), (0, 0))
    return Search(model, parse_slo(slo), arrival_table, seconds, max_replicas=[UNLIMITED_REPLICAS] * 2)


def test_work_outside_the_densest_part_gets_its_replicas(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("aiprod.capacity.plan.SEARCH_ARRIVALS", 300)
    arrival_table = two_kinds([second / 150 for second in range(300)], [10.0 + 10 * number for number in range(200)])
    search = searching("p95=90s", arrival_table, seconds=2010)
    # A job of 60 s every 10 s keeps six busy.
    assert search.fewest([1.0, 1.0]) == (1, 6) and search.judge((1, 6)).holds


def test_a_burst_does_not_count_as_the_load_of_the_whole_traffic(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("aiprod.capacity.plan.SEARCH_ARRIVALS", 300)
    burst = two_kinds([second / 150 for second in range(299)], [1.0, *(10.0 + 10 * number for number in range(199))])
    search = searching("p95=90s", burst, seconds=2010)
    assert search.min_replicas == search.fewest([1.0, 1.0]) == (1, 6)


def test_a_densest_part_that_breaks_the_slo_alone_does_not_refuse_the_traffic(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("aiprod.capacity.plan.SEARCH_ARRIVALS", 20)
    arrival_table = two_kinds([10.0 + number for number in range(980)], [number / 10 for number in range(20)])
    assert searching("p95=30s", arrival_table, seconds=1000).fewest([1.0, 1.0]) == (1, 2)


def test_a_cancelled_job_counts_as_work_until_its_cancellation() -> None:
    overhead = Overhead(before=0.5, held=0.5)
    model = tandem([4.0, 2.0, 1.0], [UNLIMITED_REPLICAS] * 3, hop=0.25, overhead=overhead)
    arrival_table = arrivals([0.0, 10.0, 20.0, 30.0], cancelled_at={1: 10.5, 2: 22.25, 3: 36.5})
    assert work_of(model, arrival_table) == pytest.approx([4 + 0 + 1 + 4, 2 + 0 + 0 + 1, 1])
    assert work_of(model, arrival_table) == pytest.approx(simulate(model, arrival_table).busy_seconds.tolist())


def test_jobs_that_are_cancelled_early_need_few_replicas() -> None:
    at = np.arange(0.0, 3000.0, 5.0)
    arrival_table = ArrivalTable(at, np.zeros(len(at), dtype=np.int64), np.where(np.arange(len(at)) % 10, at + 0.6, np.inf))
    # A tenth works 60 s, the others 0.6 s: 1.3 seconds of work a second.
    search = Search(
        QueueingModel((StageQueue("long"),), ((StageVisit(0, 60.0),),), (0,)),
        parse_slo("p95=120s"),
        arrival_table,
        3000,
        max_replicas=[UNLIMITED_REPLICAS],
    )
    assert search.min_replicas == (2,) and search.fewest([1.0]) <= (3,)


def test_bisection_finds_the_smallest_sufficient_number() -> None:
    assert [smallest(lambda count, bound=bound: count >= bound, 1, 9) for bound in range(1, 10)] == list(range(1, 10))


def test_shares_are_packed_as_ray_packs_them() -> None:
    assert count_gpus([]) == 0
    assert count_gpus([0.5, 0.5, 0.5]) == 2
    assert count_gpus([0.9, 0.1, 0.9, 0.1]) == 2
    assert count_gpus([0.7, 0.3, 0.3, 0.7]) == 2
    assert count_gpus([2, 1, 0.1]) == 4
    assert count_gpus([0.1] * 10) == 1


def test_the_hourly_cost_is_that_of_all_pools() -> None:
    replicas = {"denoiser": 2, "refiner": 1, "vae_decoder": 3, "text_encoder": 1, "upsampler": 1}
    assert hourly_cost(gpu_pools().pools, replicas) == 8 + 3 + 2 + 1


@pytest.mark.parametrize(
    ("change", "message"),
    [
        ({"price_per_hour": None}, "price_per_hour"),
        ({"stages": {"denoiser": {"cpus": 1}}}, "does not fit this pool; set gpus"),
        ({"stages": {"denoiser": {"gpus": 1.5}}}, "at most 1 or whole, got 1.5"),
        ({"cores": 2}, "an accelerator, or cores"),
        ({"stages": {"denoiser": {"gpus": 1}, "refiner": {"gpus": 1}}}, "stage refiner is in two pools"),
    ],
)
def test_invalid_pools_are_refused(change: dict[str, Any], message: str) -> None:
    pools = gpu_pools().model_dump(mode="json")
    pools["pools"][1] |= change
    with pytest.raises(ValueError, match=message):
        Pools.model_validate(pools)


def test_a_stage_without_a_pool_or_a_time_is_named() -> None:
    pools = gpu_pools().model_dump(mode="json")
    del pools["pools"][2]
    with pytest.raises(InvalidRequestError, match="no pool has stage refiner"):
        planned(pools=Pools.model_validate(pools))
    slow = times().model_dump(mode="json")
    del slow["stages"]["miniature"]["upsampler"]
    with pytest.raises(InvalidRequestError, match=r"stages\.miniature\.upsampler is missing"):
        planned(at=type(times()).model_validate(slow))


def test_a_request_that_the_server_would_refuse_is_refused_by_its_class() -> None:
    bad = Traffic.model_validate(
        {"name": "x", "seconds": 9, "classes": [{"name": "a", "request": {"num_frames": 600}, "arrival": {"kind": "at", "seconds": [0]}}]}
    )
    with pytest.raises(InvalidRequestError, match=r"classes\.0\.request.*num_frames.*1 to 241"):
        planned(of=bad)
    with pytest.raises(InvalidRequestError, match=r"classes\.0\.request would be refused"):
        with_estimated_times(times(), bad, {"miniature": make_family("miniature")}, gpu_pools())


def test_ltx2_is_planned_without_its_folder() -> None:
    request = {"model": "ltx2", "pipeline": "distilled", "size": "1280x704", "num_frames": 121}
    each = {"name": "a", "request": request, "arrival": {"kind": "at", "seconds": [0]}}
    asked = Traffic.model_validate({"name": "x", "seconds": 9, "classes": [each]})
    (graph,) = graphs_of(asked, {"ltx2": ltx2_without_weights("2.3", "distilled")})
    units = {task.stage: task.units for task in graph.tasks}
    assert (units["denoiser"], units["refiner"], units["vae_decoder"]) == (8 * 3646, 3 * 14206, 4 * 14080)


@pytest.mark.parametrize(("more", "chooser"), [((), "denoiser"), (("reward",), "reward")])
def test_the_choice_between_drafts_is_planned_for_the_reward_where_pools_name_it(more: tuple[str, ...], chooser: str) -> None:
    stages = {stage: {"cpus": 0.1} for stage in (*STAGES, *more)}
    pools = Pools.model_validate({"pools": [{"name": "cpu", "cores": 2, "price_per_hour": 0.5, "stages": stages}]})
    (graph,) = setting(of=traffic(request={**DRAFT, "best_of": 2}), pools=pools).graphs
    assert [task.stage for task in graph.tasks if task.step == "best"] == [chooser]
