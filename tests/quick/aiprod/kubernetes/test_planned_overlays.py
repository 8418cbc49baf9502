"""Overlays from recorded costs keep what their operator has written."""

from dataclasses import replace

import pytest
import yaml

from aiprod.capacity.layouts.control_plane import count_polls, count_reports
from aiprod.capacity.layouts.planner import plan_layout
from aiprod.capacity.pools import Pools, parse_gpus
from aiprod.kubernetes.overlay.files import api_warnings, check_paths, memory_warnings, overlay_files
from aiprod.kubernetes.overlay.renderer import CONFIG_FILE, POOLS_FILE, SERVICE_FILE, render, write_files
from aiprod_components.errors import InvalidRequestError
from deployments.config.settings import ApiArgs
from testbed.instruments.gpu_overlays import GPUS, SITE, costs_of_overlay
from tests.support.aiprod.kubernetes.manifests import groups, read, serve_config

FRONT = {"name": "front", "api": True, "min": 1, "max": 1, "cpus": 8, "memory": "32Gi"}
BIG = {"name": "big", "accelerator": "H100", "gpus": 4, "max": 2, "memory": "800Gi"}
VOLUMES = {
    "models": "ours",
    "cache": {"gigabytes": 7, "storage_class": "nfs"},
    "start_cache": {"claim": "kept", "gigabytes": 9},
}
GIVEN = Pools(pools=[FRONT, BIG], **VOLUMES)


@pytest.fixture(scope="module")
def choice():
    return plan_layout(costs_of_overlay("gpu-ltx2"), GIVEN.pools, form="pools")


@pytest.fixture
def overlay(choice, tmp_path):
    write_files(tmp_path, overlay_files(choice, SITE, GIVEN))
    return tmp_path


def test_the_operators_pools_and_volumes_are_kept(overlay):
    (written,) = read(overlay / POOLS_FILE)
    front, *planned = written.pop("pools")
    assert front == FRONT and written == VOLUMES
    assert {pool["memory"] for pool in planned} == {"200Gi"}


@pytest.mark.parametrize(("arg", "way_out"), [("magnitudes", "put it below"), ("tiny_decoder", "name it on the hub")])
def test_a_file_for_acceleration_must_be_where_pods_find_it(arg, way_out):
    check_paths([{"name": "miniature", arg: "/models/file"}])
    with pytest.raises(InvalidRequestError, match=f"{arg} of miniature is /home/me/file, which pods do not have; {way_out}"):
        check_paths([{"name": "miniature", arg: "/home/me/file"}])


def a_thousand_gpus(choice):
    """Scale a layout of eight to 87 videos a second, of 11.5 GPU seconds each."""
    pools = tuple(pool.model_copy(update={"max": 125 * pool.max}) for pool in choice.layout.pools)
    return replace(choice, layout=replace(choice.layout, pools=pools, videos_per_hour=87 * 3600, job_slots=3000))


def test_the_api_grows_with_the_planned_throughput(choice):
    large = a_thousand_gpus(choice)
    files = overlay_files(large, SITE, Pools(pools=[BIG]))
    api = yaml.safe_load(files[CONFIG_FILE])["applications"][-1]
    ingress, dispatcher = api["deployments"]
    pool = next(pool for pool in yaml.safe_load(files[POOLS_FILE])["pools"] if pool.get("api"))
    # A job without work takes 69 and 103 ms of their CPUs, which are planned half busy. Polls and reports come on top.
    assert ingress["num_replicas"] > 2 * 87 * 0.069 * 2 and dispatcher["num_replicas"] > 2 * 87 * 0.103 * 2
    assert pool["min"] == max(ingress["num_replicas"], dispatcher["num_replicas"]) < 50
    args = ApiArgs.model_validate(api["args"])
    assert (args.rate, args.queue.max_running, args.queue.max_queued) == ("10440/minute", 6000, 5220)
    assert "max_connections" in next(api_warnings(large.layout, Pools(pools=[BIG])))


def test_a_tiny_model_gets_one_api_pod_for_two_gpus_and_a_warning(choice):
    tiny = replace(choice, layout=replace(choice.layout, videos_per_hour=800_000))
    given = Pools(pools=[BIG])
    api = yaml.safe_load(overlay_files(tiny, SITE, given)[CONFIG_FILE])["applications"][-1]
    assert [each["num_replicas"] for each in api["deployments"]] == [4, 4]
    assert "num_replicas" in next(api_warnings(tiny.layout, given))


def test_a_pool_that_is_too_small_for_the_api_is_a_warning(choice):
    assert not list(api_warnings(choice.layout, GIVEN))
    assert "pool front has max 1" in next(api_warnings(a_thousand_gpus(choice).layout, GIVEN))


def test_a_job_of_30_seconds_is_planned_with_the_polls_and_reports_that_it_causes():
    """A server got 42 polls of such a job, and 23 reports from its 50 steps. Shorter steps make a few more."""
    assert count_polls(30) == 42
    assert 23 <= count_reports(30) <= 30


def test_too_little_memory_is_a_warning(choice):
    assert not list(memory_warnings(choice.layout, GIVEN))
    assert "2Gi" in next(memory_warnings(choice.layout, Pools(pools=[BIG | {"memory": "8Gi"}])))


def test_a_part_of_a_pool_tolerates_the_taint_of_the_whole(overlay):
    render(overlay, warn=pytest.fail)
    pod = groups(read(overlay / SERVICE_FILE))["big-part2"]["template"]["spec"]
    assert "big" in [each.get("value") for each in pod["tolerations"]]


def test_an_application_of_ones_own_and_an_api_without_keys_are_rendered(overlay):
    (config,) = read(overlay / CONFIG_FILE)
    config["applications"][-1]["args"]["keys"] = False
    own = {"name": "shop", "route_prefix": "/shop", "import_path": "shop:app"}
    config["applications"].insert(0, own | {"deployments": [{"name": "Till"}]})
    (overlay / CONFIG_FILE).write_text(yaml.safe_dump(config))
    warnings = []
    render(overlay, warn=warnings.append)
    assert serve_config(read(overlay / SERVICE_FILE)) == config
    assert "api.args.keys" in warnings[0]


def test_the_shipped_wan_has_room_for_720p_and_its_loras():
    layout = plan_layout(costs_of_overlay("gpu-wan"), parse_gpus(GPUS), form="pools").layout
    beside = [each for each in layout.deployments if "h100" in each.replicas_by_node_pool]
    taken = sum(each.weight_bytes + (each.vae_budget_bytes or 0) for each in beside)
    assert layout.pools[0].gpu_kind.fits(taken + 7.5e9 + 4e9, processes=len(beside))


def test_a_pod_that_loads_ltx2_stays_below_the_share_at_which_ray_kills_workers():
    layout = plan_layout(costs_of_overlay("gpu-ltx2"), parse_gpus(GPUS), form="pools").layout
    beside = [each for each in layout.deployments if layout.pools[0].name in each.replicas_by_node_pool]
    assert {"ltx2.text_encoder", "ltx2.refiner"} <= {each.name for each in beside}
    taken = 38e9 + 30e9 + 4e9 + 2e9 * (len(beside) + 1)  # their weights, the budget of LoRAs, the replicas and Ray
    assert taken < 0.95 * layout.pools[0].ram_gib_per_gpu * 2**30 < 1.1 * taken
