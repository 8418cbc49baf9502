"""The simulator takes the planner's layouts, and a latency goal chooses groups of ranks. Costs are written by hand."""

from dataclasses import replace

import pytest

from aiprod.capacity.layouts import latency
from aiprod.capacity.layouts.applications import cluster_applications, machine_applications
from aiprod.capacity.layouts.costs import Variant
from aiprod.capacity.layouts.latency import plan_for_goal, with_latencies
from aiprod.capacity.layouts.layout import Machine
from aiprod.capacity.layouts.planner import plan_groups, plan_layout
from aiprod.capacity.layouts.queues import queueing_model_of
from aiprod.capacity.layouts.report import check_goal, describe_choice, lines_of
from aiprod.capacity.pools import Pool, parse_gpus
from aiprod.capacity.simulation.model import QueueingModel, ReplicaGPUs, StageQueue, StageVisit
from aiprod.capacity.simulation.simulator import simulate
from aiprod.capacity.slo import parse_slo
from aiprod_components.errors import AiprodError, InvalidRequestError
from deployments.config.placement import placement_errors
from deployments.config.view import Deployment
from tests.support.aiprod.capacity.layouts import costs_by_hand, with_requests
from tests.support.aiprod.capacity.lines import arrivals
from tests.support.aiprod.capacity.settings import traffic
from tests.support.wording import mentions

EVEN = {2: 1 / 2, 4: 1 / 4, 8: 1 / 8}
# LightX2V's published step of Wan 14B takes 5.18 s on one H100 and 0.75 s on eight. Two and four lie between.
PUBLISHED = {2: 2.72 / 5.18, 4: 1.43 / 5.18, 8: 0.75 / 5.18}
WAN = with_requests(costs_by_hand(text_encoder=(11, 0.1), denoiser=(33, 207.2), vae_decoder=(5, 2)), steps=10, on_ranks=PUBLISHED)
TWO_STAGES = costs_by_hand(text_encoder=(45, 0.1), denoiser=(41, 20), refiner=(41, 40), vae_decoder=(9, 1))
EIGHT = parse_gpus("H100:8")


@pytest.fixture(autouse=True)
def few_arrivals(monkeypatch):
    monkeypatch.setattr(latency, "MIN_ARRIVALS", 40)
    monkeypatch.setattr(latency, "ARRIVALS_PER_GPU", 1)


def ends(model, at, **more):
    return simulate(model, arrivals(at, **more)).done_at.tolist()


def group(min_ranks=1):
    line = StageQueue("group", 1, max_ongoing_calls=20, replica_gpus=(ReplicaGPUs(tuple(range(8))),), min_ranks=min_ranks)
    return QueueingModel((line,), ((StageVisit(0, 80, steps=10, time_fraction_by_ranks={1: 1, **EVEN}),),), (0,))


def stages_of(applications):
    return {each["name"]: each for each in applications[0]["deployments"]}


@pytest.mark.parametrize(("card", "expected"), [(0, [14, 10]), (1, [10, 6])])
def test_stages_on_one_gpu_get_equal_slices_of_it(card, expected):
    lines = (StageQueue("long", 1, replica_gpus=(ReplicaGPUs((0,)),)), StageQueue("short", 1, replica_gpus=(ReplicaGPUs((card,)),)))
    model = QueueingModel(lines, ((StageVisit(0, 10),), (StageVisit(1, 4),)), (0, 0))
    assert ends(model, [0, 2], kind=[0, 1]) == pytest.approx(expected)


@pytest.mark.parametrize(
    ("at", "expected"),
    [
        pytest.param([0], [10], id="a lone video has all ranks"),
        pytest.param([0, 4.5], [15, 20], id="two have a half each from the next step on"),
    ],
)
def test_a_group_divides_among_its_videos(at, expected):
    assert ends(group(), at) == pytest.approx(expected)


def test_a_fixed_group_takes_one_video_after_the_other():
    assert ends(group(min_ranks=8), [0, 4.5]) == pytest.approx([10, 20])


def test_a_cancelled_video_leaves_its_ranks_to_the_other():
    # The first takes one step on all ranks, two on a half, and seven on all.
    assert ends(group(), [0, 0.5], cancelled_at={1: 4})[0] == pytest.approx(1 + 2 * 2 + 7)


def test_a_neighbour_on_one_gpu_slows_the_whole_step():
    alone = group()
    beside = StageQueue("decoder", 1, replica_gpus=(ReplicaGPUs((3,)),))
    model = replace(
        alone, queues=(*alone.queues, beside), visits_by_class=(*alone.visits_by_class, (StageVisit(1, 2),)), family_by_class=(0, 0)
    )
    assert ends(model, [0, 1], kind=[0, 1]) == pytest.approx([12, 5])


def test_a_lone_video_in_a_shared_process_waits_for_the_weights_that_move():
    costs = with_requests(costs_by_hand(denoiser=(45, 2), refiner=(45, 3)))
    model = queueing_model_of(costs, plan_layout(costs, parse_gpus("H100"), form="shared").layout)
    assert ends(model, [0, 100]) == pytest.approx([14, 114])  # 90 GB at 10 GB/s


def test_a_slower_gpu_takes_longer():
    costs = with_requests(costs_by_hand(text_encoder=(15, 0.1), denoiser=(70, 40)))
    model = queueing_model_of(costs, plan_layout(costs, parse_gpus("H100:4,L4:1")).layout)
    assert ends(model, [0]) == pytest.approx([0.1 * 989 / 121 + 40])


def test_one_gpu_has_the_waits_of_queueing_theory(monkeypatch):
    monkeypatch.setattr(latency, "MIN_ARRIVALS", 3000)
    costs = with_requests(costs_by_hand(denoiser=(10, 10)))
    light, medium, _ = with_latencies(plan_layout(costs, parse_gpus("H100")), costs).latencies
    # Erlang's M/D/1 at the load r: a wait of at most t < 10 s has the chance (1 - r) exp(r t / 10).
    assert (light.videos_per_hour, light.seconds_by_quantile[0.5]) == pytest.approx((108, 10))
    assert medium.seconds_by_quantile[0.5] == pytest.approx(13.72, rel=0.08)


def test_in_pools_a_tight_goal_gives_a_video_all_gpus_and_keeps_the_throughput():
    choice = plan_for_goal(WAN, EIGHT, parse_slo("p95=100s"), node_gpus=8, only_pools=True)
    report = describe_choice(choice)
    light, beside = (each["latencies"][0]["latency_seconds"]["p50"] for each in (report, report["alternative"]))
    assert report["holds"] and [each["ranks"] for each in report["deployments"]] == [1, 8, 1]
    assert 30 + 2.1 - 0.01 <= light < 0.25 * beside and beside == pytest.approx(209.3, rel=0.01)
    assert report["videos_per_hour"] == pytest.approx(8 * 3600 / 209.3, rel=0.01)
    assert mentions(
        " ".join(lines_of(choice)), "8 ranks each ... videos an hour ... 30% load ... p95 ... p95=100s holds up to ... not chosen"
    )


def test_a_loose_goal_needs_no_ranks():
    choice = plan_for_goal(WAN, EIGHT, parse_slo("p95=1h"), node_gpus=8)
    assert not choice.layout.has_rank_groups and choice.goal.max_videos_per_hour == pytest.approx(0.95 * choice.layout.videos_per_hour)


def test_a_goal_that_nothing_keeps_is_named_with_the_best_latency():
    choice = plan_for_goal(WAN, EIGHT, parse_slo("p50=20s"), node_gpus=8)
    with pytest.raises(AiprodError, match=r"p50 is 32\.1 s, above 20 s.*groups of ranks.*more time"):
        check_goal(choice)


@pytest.mark.parametrize(("limit", "per_second", "ranks", "holds"), [(300, 0.001, 1, True), (70, 0.001, 4, True), (9999, 0.04, 1, False)])
def test_a_traffic_gets_the_smallest_groups_that_keep_the_goal(limit, per_second, ranks, holds):
    asked = traffic(arrival={"kind": "bursts", "every": 1 / per_second, "size": 1}, seconds=1001, request={})
    choice = plan_for_goal(WAN, EIGHT, parse_slo(f"p95={limit}s"), traffic=asked, node_gpus=8)
    assert (max(each.ranks_per_replica for each in choice.layout.deployments), not choice.goal.violations) == (ranks, holds)


@pytest.mark.parametrize(("gpus", "slo"), [("A10G 48GB:8", "p95=60s"), ("H100:8", "errors=1%")])
def test_a_goal_that_cannot_be_simulated_is_refused(gpus, slo):
    with pytest.raises(InvalidRequestError) as refused:
        plan_for_goal(WAN, parse_gpus(gpus), parse_slo(slo))
    assert refused.value.field == "slo"


def test_ranks_that_wait_for_their_host_are_not_planned():
    assert not plan_groups(with_requests(WAN, on_ranks={2: 1.1, 4: 0.95}), EIGHT, node_gpus=8)


def test_each_half_of_a_split_denoiser_takes_its_share_of_the_time():
    whole, halves = with_requests(costs_by_hand(denoiser=(90, 10)), steps=10), costs_by_hand(denoiser=(45, 3), denoiser_2=(45, 7))
    split = halves.models[0].variants[0].model_copy(update={"options": {"split": True}})
    model = whole.models[0].model_copy(update={"variants": (*whole.models[0].variants, split), "second": 0.7})
    costs = whole.model_copy(update={"models": (model,)})
    assert ends(queueing_model_of(costs, plan_layout(costs, parse_gpus("H100:2"), form="pools").layout), [0, 0]) == pytest.approx([10, 17])


def test_groups_are_no_larger_than_the_nodes_of_a_pool():
    pools = [Pool(name="big", accelerator="H100", gpus=4, max=2)]
    assert [(each.pools[0].gpus, each.pools[0].max) for each in plan_groups(WAN, pools)] == [(4, 2), (2, 4)] * 2


def test_a_node_has_the_main_memory_of_all_its_ranks():
    (pool,) = plan_groups(WAN, EIGHT, node_gpus=8)[0].pools
    assert 8 * 33e9 + 16e9 < int(pool.memory.removesuffix("Gi")) * 2**30 < 8 * 45e9


def test_stages_beside_ranks_name_their_gpus_and_ask_ray_for_none():
    on_machine = machine_applications(plan_groups(WAN, EIGHT, machine=Machine())[0], range(8), threads=1)
    in_cluster = cluster_applications(plan_groups(WAN, EIGHT, node_gpus=8)[0], scales=False)
    for stages in map(stages_of, (on_machine, in_cluster)):
        denoiser = stages["denoiser"]
        assert len(denoiser["placement_group_bundles"]) == 8 and not list(placement_errors(Deployment.of(denoiser)))
        assert denoiser["user_config"]["min_ranks"] == 1 and "runtime_env" not in denoiser["ray_actor_options"]
        options = stages["vae_decoder"]["ray_actor_options"]
        assert not options["num_gpus"] and options["runtime_env"]["env_vars"]["AIPROD_CARDS"]


@pytest.mark.parametrize("count", [3, 5, 8, 16])
@pytest.mark.parametrize("machine", [None, Machine()])
@pytest.mark.parametrize("costs", [WAN, TWO_STAGES])
def test_groups_take_each_gpu_once_and_no_gpu_gets_more_than_it_holds(costs, machine, count):
    costs = with_requests(costs, steps=4, on_ranks=PUBLISHED)
    stages = costs.models[0].variants[0].stages
    for layout in plan_groups(costs, parse_gpus(f"H100:{count}"), machine=machine, node_gpus=8):
        assert sum(pool.max_gpus for pool in layout.pools) <= count
        assert all(len(set(each.gpu_indices)) == each.replica_count * each.ranks_per_replica > 0 for each in layout.deployments)
        for gpu in range(count):
            here = [each for each in layout.deployments if gpu in each.gpu_indices]
            assert sum(stages[each.stage_ids[0].stage].weight_bytes for each in here) < 85e9
            assert sum(each.num_gpus for each in here) <= 1
        assert layout.videos_per_hour <= 1.001 * count * 3600 / sum(each.ways[0].seconds["H100"] for each in stages.values())


def shared_groups(costs, **more):
    return [each for each in plan_groups(costs, EIGHT, node_gpus=8, **more) if each.form == "shared"]


def test_stages_that_would_divide_the_gpus_share_one_group_under_a_goal():
    costs = with_requests(costs_by_hand(text_encoder=(10, 0.1), denoiser=(25, 40), refiner=(25, 40), vae_decoder=(5, 1)), on_ranks=EVEN)
    choice = plan_for_goal(costs, EIGHT, parse_slo("p50=12s"), node_gpus=8)
    assert (choice.layout.form, choice.goal.violations, choice.layout.unused_gpus) == ("shared", (), {})
    assert choice.latencies[0].seconds_by_quantile[0.5] == pytest.approx(0.1 + 5 + 5 + 1, rel=0.01)
    assert choice.layout.videos_per_hour == pytest.approx(3600 / 11.1)
    assert plan_for_goal(costs, EIGHT, parse_slo("p50=12s"), node_gpus=8, only_pools=True).layout.form == "pools"
    for (application,) in (machine_applications(choice.layout, range(8), threads=1), cluster_applications(choice.layout)):
        (group,) = application["deployments"]
        assert (application["import_path"], group["num_replicas"]) == ("deployments.graph:shared", 1)
        assert Deployment.of(group).ranks == 8 and not list(placement_errors(Deployment.of(group)))


def test_the_first_rank_makes_room_for_the_encoder_and_the_others_hold_all_their_weights():
    fitting, too_large = (
        with_requests(costs_by_hand(text_encoder=(50, 0.1), denoiser=(size, 80), vae_decoder=(5, 1)), on_ranks=EVEN) for size in (60, 73)
    )
    largest, *_ = shared_groups(fitting)
    moving = EIGHT[0].gpu_kind.copy_seconds(110e9)
    assert largest.swaps_weights and latency.simulate_rate(fitting, largest, 0.001).seconds_by_quantile[0.5] == pytest.approx(
        11.1 + moving, rel=0.01
    )
    assert [each.deployments[0].ranks_per_replica for each in shared_groups(too_large)] == [4, 2]  # eight have no room for NCCL's buffers
    assert not shared_groups(fitting, machine=Machine(weights_ram_bytes=100e9))


# MiniMax H3 has 56 heads, and no GPU of 80 GB holds both its text encoder and its denoiser.
H3_RANKS = {2: 1 / 2, 4: 1 / 4, 7: 1 / 7, 8: 1 / 8}
H3 = with_requests(costs_by_hand(text_encoder=(52, 0.1), denoiser=(66, 280), vae_decoder=(6, 7)), on_ranks=H3_RANKS, has_tiles=True)


def with_variant(costs, options, **changes):
    """Add a variant in which the named stages have other costs."""
    (model,) = costs.models
    stages = {stage: cost.model_copy(update=changes.get(stage, {})) for stage, cost in model.variants[0].stages.items()}
    model = model.model_copy(update={"variants": (*model.variants, Variant(options=options, stages=stages))})
    return costs.model_copy(update={"models": (model,)})


def lone_seconds(costs, layout):
    return latency.simulate_rate(costs, layout, 0.001).seconds_by_quantile[0.5]


@pytest.mark.parametrize("place", [{"node_gpus": 8}, {"machine": Machine()}])
def test_the_encoder_gets_the_eighth_gpu_where_moving_weights_would_take_longer(place):
    choice = plan_for_goal(H3, EIGHT, parse_slo("p50=10s"), **place)
    layout = choice.layout
    assert [(each.ranks_per_replica, len(each.gpu_indices)) for each in layout.deployments] == [(1, 1), (7, 7)] and not layout.swaps_weights
    assert lone_seconds(H3, layout) == pytest.approx(0.1 + 287 / 7)  # eight ranks take 36 s, and 11.8 s to move weights
    assert mentions(" ".join(lines_of(choice)), "one group ... 7 ranks each ... also for vae_decoder")
    for pooled, shared in (machine_applications(layout, range(8), threads=1), cluster_applications(layout)):
        assert pooled["args"]["shared_stages"] == shared["args"]["stages"] == ["denoiser", "vae_decoder"]
        (group,) = shared["deployments"]
        assert Deployment.of(group).ranks == 7 and not list(placement_errors(Deployment.of(group)))


def test_pools_take_seven_ranks_of_one_machine():
    layout = plan_for_goal(H3, EIGHT, parse_slo("p50=10s"), node_gpus=8, only_pools=True).layout
    assert (layout.unused_gpus, layout.has_shared_group, max(each.ranks_per_replica for each in layout.deployments)) == ({}, False, 7)


@pytest.mark.parametrize("count", [2, 4, 6, 9, 12, 16, 24])
def test_groups_find_their_machines_wherever_the_single_gpus_land(count):
    for layout in plan_groups(H3, parse_gpus(f"H100:{count}"), node_gpus=8):
        (group,) = [each for each in layout.deployments if each.ranks_per_replica > 1]
        singles = sum(pool.max_gpus for pool in layout.pools if pool.gpus == 1)
        machines = [min(8, count - first) for first in range(0, count, 8)]
        assert sum(size // group.ranks_per_replica for size in machines) >= group.replica_count
        if group.ranks_per_replica == 7 and group.replica_count > 1:
            assert singles <= 1


def test_a_goal_takes_offloading_where_that_lets_one_video_have_all_gpus():
    halves = with_requests(costs_by_hand(denoiser=(57, 80), vae_decoder=(1, 1)), on_ranks=EVEN)
    halves = with_variant(halves, {"precision": "float8"}, denoiser={"networks": {"narrow": 29e9}})
    costs = with_variant(halves, {"offload": "group"}, denoiser={"networks": {"block": 6e9}, "offloaded": 66e9, "streamed": 900e9})
    largest, *_ = (each for each in plan_groups(costs, parse_gpus("4090:8"), node_gpus=8) if each.form == "shared")
    # Computing takes 60 s on these ranks, and each of them fetches 900 GB at 10 GB/s.
    assert largest.added_options == {"it": {"offload": "group"}}
    assert lone_seconds(costs, largest) == pytest.approx(90 + 989 / 165.2, rel=0.01)


def test_the_ranks_of_a_pool_each_wait_for_all_offloaded_weights():
    costs = with_requests(costs_by_hand(denoiser=(90, 80)), on_ranks=EVEN)
    costs = with_variant(costs, {"offload": "group"}, denoiser={"networks": {"block": 9e9}, "offloaded": 99e9, "streamed": 300e9})
    pools = [each for each in plan_groups(costs, EIGHT, node_gpus=8) if each.form == "pools"]
    assert [lone_seconds(costs, each) for each in pools] == pytest.approx([30, 30, 40])


@pytest.mark.parametrize(("gigabytes", "ranks"), [(76, 8), (77, 4), (79.5, 2)])
def test_a_pool_has_room_for_the_buffers_of_all_its_subgroups(gigabytes, ranks):
    # An H100 holds 80.5 GB within the margins. NCCL takes 0.4 GB for each other rank: 4.4 GB with the subgroups of eight, 1.6 of four.
    costs = with_requests(costs_by_hand(denoiser=(gigabytes, 80)), on_ranks=EVEN)
    largest, *_ = (each for each in plan_groups(costs, EIGHT, node_gpus=8) if each.form == "pools")
    assert largest.deployments[0].ranks_per_replica == ranks


def test_groups_are_tried_without_the_split_that_suits_the_throughput():
    whole = with_requests(costs_by_hand(text_encoder=(30, 10), denoiser=(58, 80)), steps=10, on_ranks=EVEN)
    halves = costs_by_hand(text_encoder=(30, 10), denoiser=(29, 40), denoiser_2=(29, 40))
    split = halves.models[0].variants[0].model_copy(update={"options": {"split": True}})
    costs = whole.model_copy(update={"models": (whole.models[0].model_copy(update={"variants": (*whole.models[0].variants, split)}),)})
    six = parse_gpus("H100:6")
    assert plan_layout(costs, six, form="pools").layout.added_options == {"it": {"split": True}}
    layout = plan_for_goal(costs, six, parse_slo("p50=10s"), node_gpus=8, only_pools=True).layout
    assert layout.added_options == {"it": {}} and lone_seconds(costs, layout) == pytest.approx(10 + 80 / 4)
