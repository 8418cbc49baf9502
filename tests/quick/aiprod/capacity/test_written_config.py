"""The written serve config is valid, has the planned replicas, and keeps everything else."""

from pathlib import Path
from typing import Any

import pytest
import yaml

from aiprod.capacity.plan import CapacityPlan, make_plan
from aiprod.capacity.report import sizes_of
from aiprod.capacity.serve_config import PlannedSizes, ServedConfig, read_served, with_sizes, write_config
from aiprod.capacity.simulation.model import UNLIMITED
from aiprod.capacity.simulation.scenario import ReplicaLimits
from aiprod.capacity.slo import parse_slo
from aiprod_components.errors import ConfigError, InvalidRequestError
from deployments.config.defaults import with_defaults
from deployments.config.serve_config import check_config, load_config
from deployments.config.view import ServeConfig
from tests.support.aiprod.capacity.settings import STAGES, cpu_pools, gpu_pools, setting, traffic
from tests.support.graph import ROOT
from tests.support.skipping import table_of, write_tables

BASE = ROOT / "serve_config.yaml"
EXAMPLES = ROOT / "examples/capacity"


@pytest.fixture(scope="module")
def served() -> ServedConfig:
    return read_served(BASE)


@pytest.fixture(scope="module")
def plan() -> CapacityPlan:
    return make_plan(setting(of=traffic(seconds=120)), parse_slo("p95=12s"))


@pytest.fixture(scope="module")
def path(served: ServedConfig, plan: CapacityPlan, tmp_path_factory: pytest.TempPathFactory) -> Path:
    """The path of a written config."""
    path = tmp_path_factory.mktemp("written") / "serve_config.yaml"
    write_config(with_sizes(served, sizes_of(plan), gpu_pools()), path, comment="Written.\nBy a test.")
    return path


@pytest.fixture(scope="module")
def config(path: Path) -> dict[str, Any]:
    """The written config, read again."""
    return check_config(path)


def deployment(config: dict[str, Any], application: str, name: str) -> dict[str, Any]:
    (found,) = [each for app in config["applications"] if app["name"] == application for each in app["deployments"] if each["name"] == name]
    return found


def sizes(replicas: int = 1, *, at_once: int = 2) -> PlannedSizes:
    keys = [("miniature", stage) for stage in STAGES]
    return PlannedSizes(dict.fromkeys(keys, replicas), dict.fromkeys(keys, 1.0), dict.fromkeys(keys, 1), at_once)


def test_the_written_config_is_valid_and_has_the_planned_replicas(config: dict[str, Any], plan: CapacityPlan, path: Path) -> None:
    for (family, stage), count in zip(plan.scenario.deployments, plan.replicas, strict=True):
        assert deployment(config, family, stage)["num_replicas"] == count
    decoder = deployment(config, "miniature", "vae_decoder")
    assert decoder["ray_actor_options"] == {"num_cpus": 1.0, "num_gpus": 0.5, "label_selector": {"aiprod-pool": "decode"}}
    assert decoder["user_config"] == {"threads": 3}
    assert path.read_text().startswith("# Written.\n# By a test.\n\n")


def test_the_calls_and_the_batch_of_a_replica_are_read_from_the_config() -> None:
    assert read_served(ROOT / "examples/ltx2/l4-h100.yaml").limits["ltx2", "denoiser"] == ReplicaLimits(max_ongoing_calls=10)
    assert read_served(ROOT / "examples/ltx2/one-80gb.yaml").limits["ltx2", "denoiser"].max_batch_size == 1


def test_everything_else_stays(config: dict[str, Any]) -> None:
    before, after = yaml.safe_load(BASE.read_text()), config
    assert after["http_options"] == before["http_options"] and after["grpc_options"] == before["grpc_options"]
    assert deployment(after, "miniature", "vae_encoder") == deployment(before, "miniature", "vae_encoder")
    assert deployment(after, "api", "ingress") == deployment(before, "api", "ingress")
    kept = with_defaults(deployment(after, "miniature", "denoiser"))
    assert kept["health_check_timeout_s"] == 60 and kept["max_ongoing_requests"] == 16 and kept["graceful_shutdown_timeout_s"] == 300


def test_autoscaling_is_replaced_by_the_planned_replicas(tmp_path: Path, plan: CapacityPlan) -> None:
    scaled = yaml.safe_load(BASE.read_text())
    family, _ = scaled["applications"]
    family["autoscaling_policy"] = {"policy_function": "deployments.autoscaling:WorkPolicy"}
    for stage in family["deployments"]:
        stage.pop("num_replicas", None)
        stage |= {"autoscaling_config": {"min_replicas": 1, "max_replicas": 2}}
    dispatcher = deployment(scaled, "api", "dispatcher")
    dispatcher.pop("num_replicas", None)
    dispatcher["autoscaling_config"] = {"min_replicas": 1, "max_replicas": 2}
    base, path = tmp_path / "scaled.yaml", tmp_path / "config.yaml"
    base.write_text(yaml.dump(scaled))
    write_config(with_sizes(read_served(base), sizes_of(plan), gpu_pools()), path, comment="Written.")
    config = load_config(path).content
    for name, application in (("denoiser", "miniature"), ("dispatcher", "api")):
        assert "autoscaling_config" not in deployment(config, application, name)
    assert deployment(config, "miniature", "vae_encoder")["autoscaling_config"]
    assert "autoscaling_policy" not in config["applications"][0]


def test_slots_and_queues_are_large_enough_for_the_peak(config: dict[str, Any], plan: CapacityPlan) -> None:
    peak = plan.verdict.outcome.max_jobs_at_once
    slots = deployment(config, "api", "dispatcher")["user_config"]["slots"]
    assert slots >= peak > 2
    assert all(with_defaults(deployment(config, "miniature", stage))["max_queued_requests"] >= slots for stage in STAGES)


def test_many_slots_are_spread_over_several_dispatchers(served: ServedConfig) -> None:
    config = with_sizes(served, sizes(at_once=4000), gpu_pools())
    dispatcher = deployment(config, "api", "dispatcher")
    assert (dispatcher["num_replicas"], dispatcher["user_config"]["slots"]) == (5, 1000)


def test_slots_and_resources_stay_where_cores_are_shared(served: ServedConfig) -> None:
    config = with_sizes(served, sizes(), cpu_pools())
    assert deployment(config, "api", "dispatcher")["user_config"]["slots"] == served.job_slots
    assert deployment(config, "miniature", "denoiser")["ray_actor_options"] == {"num_cpus": 0.1}


def test_the_shutdown_timeout_is_long_enough_for_the_longest_step(served: ServedConfig) -> None:
    slow = sizes()
    config = with_sizes(
        served, PlannedSizes(slow.replicas, dict.fromkeys(slow.max_call_seconds, 170.0), slow.max_calls_per_job, 2), gpu_pools()
    )
    assert deployment(config, "miniature", "vae_decoder")["graceful_shutdown_timeout_s"] == 340


def test_missing_stages_are_added_and_autoscaling_is_removed() -> None:
    base = yaml.safe_load(BASE.read_text())
    (family,) = [app for app in base["applications"] if app["name"] == "miniature"]
    family["deployments"] = [
        {"name": "denoiser", "autoscaling_config": {"min_replicas": 1, "max_replicas": 4}, "ray_actor_options": {"accelerator_type": "L4"}}
    ]
    config = with_sizes(ServedConfig(ServeConfig(base), {}, {}, 2), sizes(3), gpu_pools())
    denoiser = deployment(config, "miniature", "denoiser")
    assert denoiser["num_replicas"] == 3 and "autoscaling_config" not in denoiser
    assert "accelerator_type" not in denoiser["ray_actor_options"]
    assert deployment(config, "miniature", "refiner")["num_replicas"] == 3
    assert base["applications"][0]["deployments"][0]["autoscaling_config"]


def test_families_that_share_their_deployments_are_sized_apart() -> None:
    base = yaml.safe_load(BASE.read_text())
    miniature, api = base["applications"]
    base["applications"] = [miniature, {**miniature, "name": "aiprod", "args": {"name": "aiprod", "weights": "random"}}, api]
    config = with_sizes(ServedConfig(ServeConfig(base), {}, {}, 2), sizes(3), gpu_pools())
    assert deployment(config, "miniature", "denoiser")["num_replicas"] == 3
    assert deployment(config, "aiprod", "denoiser") == deployment(base, "aiprod", "denoiser")


def test_a_family_without_its_folder_is_planned_from_its_config() -> None:
    served = read_served(ROOT / "examples/ltx2/l4-h100.yaml")
    assert served.missing_file_notes == {"ltx2": "/models/LTX-2.3-distilled does not exist here; planned as LTX-2 2.3, distilled, bfloat16"}
    assert served.families["ltx2"].is_distilled and served.job_slots == 10


def test_such_a_family_keeps_its_acceleration_and_says_which_files_it_lacks(tmp_path: Path) -> None:
    config = yaml.safe_load((ROOT / "examples/ltx2/l4-h100.yaml").read_text())
    tables = write_tables(tmp_path / "tables.json", table := table_of("c-c-c-c-"))
    config["applications"][0]["args"] |= {"acceleration": "regular", "magnitudes": tables, "tiny_decoder": "/models/taeltx2_3.pth"}
    (path := tmp_path / "config.yaml").write_text(yaml.safe_dump(config))
    served = read_served(path)
    assert (served.families["ltx2"].acceleration, served.families["ltx2"].magnitudes) == ("regular", (table,))
    assert served.missing_file_notes["ltx2"].endswith("; /models/taeltx2_3.pth does not exist here; planned without tiny_decoder")


def test_slots_are_planned_when_dispatchers_scale_automatically(tmp_path: Path) -> None:
    base = yaml.safe_load(BASE.read_text())
    deployment(base, "api", "dispatcher")["num_replicas"] = "auto"
    path = tmp_path / "auto.yaml"
    path.write_text(yaml.dump(base))
    auto = read_served(path)
    assert auto.job_slots == UNLIMITED
    dispatcher = deployment(with_sizes(auto, sizes(at_once=8), cpu_pools()), "api", "dispatcher")
    assert (dispatcher["num_replicas"], dispatcher["user_config"]["slots"]) == (1, 10)


def test_a_stage_with_several_gpus_per_replica_is_refused() -> None:
    base = yaml.safe_load(BASE.read_text())
    deployment(base, "miniature", "denoiser")["placement_group_bundles"] = [{"CPU": 1, "GPU": 1}] * 2
    with pytest.raises(InvalidRequestError, match=r"^config: miniature\.denoiser has placement_group_bundles.*leave --output out"):
        with_sizes(ServedConfig(ServeConfig(base), {}, {}, 2), sizes(), gpu_pools())


@pytest.mark.parametrize(
    ("application", "name", "change", "message"),
    [
        ("miniature", None, {"args": {"name": "miniature", "weigths": "random"}}, r"miniature\.args\.weigths is unknown"),
        ("miniature", None, {"args": {}}, r"miniature\.args\.name is missing"),
        ("miniature", None, {"args": {"name": "wan", "weights": "/absent"}}, r"wan\.args\.weights is '/absent', which does not exist"),
        ("api", "dispatcher", {"user_config": {"slots": 0}}, r"api\.dispatcher\.user_config\.slots: Input should be greater"),
    ],
)
def test_a_fault_in_a_config_is_named(tmp_path: Path, application: str, name: str | None, change: dict[str, Any], message: str) -> None:
    base = yaml.safe_load(BASE.read_text())
    (whole,) = [each for each in base["applications"] if each["name"] == application]
    (whole if name is None else deployment(base, application, name)).update(change)
    path = tmp_path / "config.yaml"
    path.write_text(yaml.dump(base))
    with pytest.raises(ConfigError, match=message):
        read_served(path)


def test_an_invalid_config_is_refused(tmp_path: Path) -> None:
    with pytest.raises(InvalidRequestError, match="cannot be read"):
        read_served(tmp_path / "absent.yaml")
    (tmp_path / "config.yaml").write_text("applications: 3")
    with pytest.raises(ConfigError, match=r"applications: .*list, got 3"):
        read_served(tmp_path / "config.yaml")
