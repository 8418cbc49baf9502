"""The planner of layouts, on costs that can be checked by arithmetic."""

import pytest

from aiprod.capacity.layouts.applications import cluster_applications
from aiprod.capacity.layouts.costs import Costs
from aiprod.capacity.layouts.layout import HOST_BOTTLENECK, Machine
from aiprod.capacity.layouts.planner import plan_layout
from aiprod.capacity.layouts.report import describe_choice, lines_of
from aiprod.capacity.layouts.user_configs import keep_user_configs
from aiprod.capacity.pools import Pool, parse_gpus
from aiprod_components.errors import ConfigError, InvalidRequestError
from deployments.config.defaults import FAMILY_BUILDER
from testbed.instruments.stage_costs import recorded, recorded_wans
from tests.support.aiprod.capacity.layouts import costs_by_hand
from tests.support.wording import mentions

SMALL = costs_by_hand(text_encoder=(11, 0.02), denoiser=(10, 2.48), vae_decoder=(8, 3.5, 6))


def planned(costs, gpus, **options):
    return plan_layout(costs, parse_gpus(gpus), **options).layout


def counts(layout):
    return {each.stage_ids[0].stage: each.replica_count for each in layout.deployments}


def test_a_choice_has_videos_price_bottleneck_and_the_loser():
    choice = plan_layout(SMALL, parse_gpus("H100:8@3"))
    report = describe_choice(choice)
    assert (report["form"], report["alternative"]["form"], report["bottleneck"]) == ("shared", "pools", "it.vae_decoder")
    assert (report["videos_per_hour"], report["cost_per_1000_videos"]) == pytest.approx((8 * 3600 / 6, 5))
    assert mentions(
        " ".join(lines_of(choice)), "4,800 videos an hour ... $24.00 an hour, $5.00 for 1,000 videos ... it.vae_decoder ... not chosen"
    )


def test_heavy_stages_share_all_gpus_and_a_light_one_is_beside_them():
    layout = planned(SMALL, "H100:8", form="pools")
    assert counts(layout) == {"text_encoder": 1, "denoiser": 8, "vae_decoder": 8}
    assert layout.videos_per_hour == pytest.approx(4800)


@pytest.mark.parametrize(("first", "second"), [(1, 7), (3, 5), (6, 2)])
def test_stages_that_exclude_each_other_divide_the_gpus_by_their_seconds(first, second):
    costs = costs_by_hand(denoiser=(45, 10 * first), refiner=(45, 10 * second))
    assert counts(planned(costs, "H100:8", form="pools")) == {"denoiser": first, "refiner": second}


def test_pools_win_where_a_shared_process_would_wait_for_its_weights():
    choice = plan_layout(costs_by_hand(denoiser=(45, 2), refiner=(45, 2)), parse_gpus("H100:2"))
    assert (choice.layout.form, choice.layout.idle_reason) == ("pools", None)
    assert choice.alternative.swaps_weights and "GPU memory" in choice.alternative.idle_reason


def test_a_small_gpu_takes_the_light_stage_that_has_no_room_on_the_large_ones():
    layout = planned(costs_by_hand(text_encoder=(15, 0.1), denoiser=(70, 40)), "H100:4,L4:1")
    assert [each.replicas_by_node_pool for each in layout.deployments] == [{"l4": 1}, {"h100": 4}]


@pytest.mark.parametrize(("gpus", "unused"), [("H100:4,A100:4", {}), ("H100:8,L4:1", {"l4": 1})])
def test_slower_gpus_sample_only_where_they_add_much(gpus, unused):
    layout = planned(costs_by_hand(denoiser=(10, 40)), gpus, form="pools")
    assert (counts(layout), layout.unused_gpus) == ({"denoiser": 8}, unused)


def test_too_few_cores_are_the_bottleneck():
    on_machine = planned(SMALL, "H100:4", machine=Machine(cores=2))
    assert (on_machine.bottleneck, on_machine.videos_per_hour) == (HOST_BOTTLENECK, pytest.approx(2 * 3600 / 6))
    nodes = Pool(name="few", accelerator="B200", gpus=2, max=2, cpus=2)
    assert plan_layout(SMALL, [nodes]).layout.videos_per_hour == pytest.approx(4 * 3600 / 6)


def test_a_gpu_of_unknown_speed_gets_a_layout_and_no_figures():
    report = describe_choice(plan_layout(SMALL, parse_gpus("A10G 24GB:4")))
    assert report["deployments"] and report["videos_per_hour"] is report["cost_per_hour"] is None


@pytest.mark.parametrize(
    ("gpus", "options", "said"),
    [
        ("8GB", {}, "it.text_encoder ... 11.0 GB ... 8 GB"),
        ("L4", {"form": "pools"}, "29.0 GB ... 1 × 23.6 GB"),
        ("L4", {"machine": Machine(weights_ram_bytes=16e9)}, "29.0 GB ... 16.0 GB of RAM"),
    ],
)
def test_a_refusal_names_the_memory(gpus, options, said):
    with pytest.raises(ConfigError) as refused:
        planned(SMALL, gpus, **options)
    assert mentions(refused.value.message, said)


@pytest.mark.parametrize(
    ("gpus", "main_memory", "options"),
    [
        pytest.param("H200", 16, {}, id="all weights fit"),
        pytest.param("H100", 256, {}, id="the largest stage fits"),
        pytest.param("H100", 64, {"precision": "float8"}, id="main memory has no room for the weights"),
        pytest.param("32GB", 256, {"precision": "float8"}, id="the largest stage fits in float8"),
        pytest.param("16GB", 256, {"offload": "group"}, id="no stage fits whole"),
    ],
)
def test_weights_move_before_they_are_narrowed_or_offloaded(gpus, main_memory, options):
    layout = planned(recorded("ltx2.3"), gpus, machine=Machine(weights_ram_bytes=main_memory * 1e9))
    assert layout.added_options == {"ltx2": options}


def test_gpus_stay_idle_whose_offloaded_weights_have_no_main_memory():
    layout = planned(recorded("ltx2.3"), "16GB:8", form="shared", machine=Machine(weights_ram_bytes=300e9))
    assert layout.deployments[0].replica_count == 2 and "RAM" in layout.idle_reason


def test_three_wans_share_their_equal_stages_and_exchange_their_gpus():
    names = ["wan2.1-14b", "wan2.1-i2v-480p", "wan2.1-1.3b"]
    applications = cluster_applications(planned(recorded_wans(names), "L40S:12", form="pools"))
    (encoder,) = [each for each in applications if each["args"].get("stages") == ["text_encoder"]]
    assert [each["name"] for each in encoder["args"]["families"]] == names
    (gpus,) = encoder["autoscaling_policy"]["policy_kwargs"]["cards"]
    assert gpus["count"] >= 11 and {f"{name}.denoiser" for name in names[:2]} <= gpus["deployments"].keys()
    assert gpus["start_seconds"] == pytest.approx(60 + 33 / 0.25, rel=0.05)  # 33 GB of weights


def test_light_stages_that_exclude_each_other_get_no_gpu_of_their_own():
    costs = costs_by_hand(text_encoder=(11, 0.03), denoiser=(32, 10), refiner=(32, 10), vae_decoder=(4, 0.5))
    layout = planned(costs, "L40S:12", form="pools")
    assert counts(layout)["denoiser"] == counts(layout)["refiner"] == 6 and layout.gpu_utilization > 0.97


def test_idle_loras_take_room_from_neighbours_only():
    record = costs_by_hand(text_encoder=(11, 0.1), denoiser=(62, 40)).model_dump()
    assert counts(planned(Costs(**record), "H100:4", form="pools"))["denoiser"] == 4
    record["models"][0]["variants"][0]["stages"]["denoiser"]["loras"] = 20e9
    assert counts(planned(Costs(**record), "H100:4", form="pools"))["denoiser"] == 3


def test_a_plan_keeps_the_settings_of_stages_unless_a_shared_pool_cannot():
    names = ["wan2.1-14b", "wan2.1-1.3b"]
    applications = cluster_applications(planned(recorded_wans(names), "H100:4", form="pools"))

    def keep(family, stage, **settings):
        given = {"import_path": FAMILY_BUILDER, "args": {"name": family}}
        given["deployments"] = [{"name": stage, "user_config": settings}]
        keep_user_configs([given], applications)

    keep(names[0], "denoiser", weights="/models/tuned", batch=1)
    for name in names:
        keep(name, "text_encoder", prompts=[name])
    kept = [each.get("user_config", {}) for it in applications for each in it["deployments"]]
    assert [each["batch"] for each in kept if each.get("weights") == "/models/tuned"] == [1]
    assert [each["prompts"] for each in kept if "prompts" in each] == [names]
    with pytest.raises(InvalidRequestError, match="/models/other"):
        keep(names[0], "text_encoder", weights="/models/other")


@pytest.mark.parametrize(("gpus", "cost"), [("H100:2@0", 0), ("H100:2@0,H100:1@3", 3)])
def test_gpus_with_a_price_of_zero_cost_nothing(gpus, cost):
    choice = plan_layout(SMALL, parse_gpus(gpus))
    assert f"{cost:.2f} an hour" in " ".join(lines_of(choice))


@pytest.mark.parametrize("text", ["8", "H100x8", "8xH100", "8 H100", "H100=8", "H100:8@2,50"])
def test_a_stray_number_is_not_taken_for_one_gpu(text):
    with pytest.raises(InvalidRequestError, match="CARD:COUNT"):
        parse_gpus(text)


@pytest.mark.parametrize("text", ["H100;L4", "H100+L4:2"])
def test_two_gpus_without_a_comma_are_not_taken_for_one(text):
    with pytest.raises(InvalidRequestError, match="CARD:COUNT"):
        parse_gpus(text)


def test_a_gpus_name_may_have_numbers():
    assert [each.max_gpus for each in parse_gpus("RTX 4090,80 GB,A100 40GB,80:2")] == [1, 1, 1, 2]


def test_gpus_are_read_with_counts_and_prices():
    pools = parse_gpus("h100:8, L4@0.5,H100:2@2")
    assert [(each.name, each.max_gpus, each.price) for each in pools] == [("h100", 8, 3.95), ("l4", 1, 0.5), ("h100-2", 2, 2)]


@pytest.mark.parametrize("text", ["", "H100:0", "H100:-1", "H100:two", "H100:8,", "H100:8@free", "H100:99999"])
def test_gpus_that_cannot_be_read_are_refused(text):
    with pytest.raises(InvalidRequestError) as refused:
        parse_gpus(text)
    assert refused.value.field == "gpus"
