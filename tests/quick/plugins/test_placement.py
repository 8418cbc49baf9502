"""Layouts and overlays with plugins' stages, planned without a rehearsal. tests/ci/aiprod/capacity has those with one."""

import pytest
import yaml

from aiprod.capacity.gpus import find_gpu
from aiprod.capacity.layouts.applications import cluster_applications
from aiprod.capacity.layouts.planner import plan_layout
from aiprod.capacity.layouts.user_configs import keep_user_configs
from aiprod.capacity.layouts.variants import estimate_costs
from aiprod.capacity.pools import Pools, parse_gpus
from aiprod.capacity.serve_config import read_served
from aiprod.cli.serving.generated_config import make_cpu_config
from aiprod.cli.serving.local_server import ServerError
from aiprod.kubernetes.overlay import renderer
from aiprod.kubernetes.overlay.files import check_paths, overlay_files
from aiprod.kubernetes.overlay.site import Site
from aiprod.kubernetes.overlay.weights import pull_command
from aiprod_components.errors import ConfigError, InvalidRequestError
from aiprod_components.stages import stages_of
from deployments.config.serve_config import check_config
from tests.support.aiprod.capacity.layouts import made_for, place_on_one_node, replicas_of

H100 = find_gpu("H100")
ARGS = {"name": "miniature", "plugins": {"acme": {}}}

pytestmark = pytest.mark.usefixtures("acme")


def deployments_of(application):
    return {each["name"]: each for each in application["deployments"]}


def layout_of(args, gpus="H100:2"):
    return plan_layout(estimate_costs(args, H100), parse_gpus(gpus), form="pools")


@pytest.mark.parametrize("count", [1, 3])
def test_in_pools_only_a_stage_with_gpu_gb_gets_a_gpu(count, tmp_path):
    made = made_for([H100] * count, pools=True, plugins=["acme"])
    made.write(tmp_path / "made.yaml")
    check_config(tmp_path / "made.yaml")
    stages = deployments_of(made.config["applications"][0])
    assert stages["sharpener"]["ray_actor_options"]["num_gpus"] > 0
    assert stages["stamper"]["ray_actor_options"].keys() == {"num_cpus"}
    place_on_one_node(replicas_of(made.config["applications"][:1]), count)


@pytest.mark.parametrize("count", [1, 2])
def test_a_shared_process_has_the_plugins_stages(count, tmp_path):
    made = made_for([H100] * count, plugins=["acme"])
    made.write(tmp_path / "made.yaml")
    check_config(tmp_path / "made.yaml")
    (process,) = made.choice.layout.deployments
    assert {"tuner", "sharpener", "stamper"} <= {each.stage for each in process.stage_ids}


def test_a_gpu_that_is_smaller_than_gpu_gb_is_refused():
    with pytest.raises(ServerError, match=r"miniature\.sharpener needs 10(\.0)? GB"):
        made_for([find_gpu("8GB")], plugins=["acme"])


def test_in_a_cluster_a_stage_without_a_gpu_runs_beside_the_decoder_whose_nodes_grow_for_it(site):
    site.add("none", "plugin = Plugin()")
    site.add("cpu", "plugin = Plugin(stages=[Stage('stamper', Bare, takes='frames')])")
    plain, with_stage = (layout_of({"name": "miniature", "plugins": [name]}).layout for name in ("none", "cpu"))
    stages = deployments_of(cluster_applications(with_stage, cpu_pool="api")[0])
    options = stages["stamper"]["ray_actor_options"]
    assert options["label_selector"] == stages["vae_decoder"]["ray_actor_options"]["label_selector"] and "num_gpus" not in options
    (before,), (after,) = plain.pools, with_stage.pools
    assert after.max_gpus == before.max_gpus and after.cpus > before.cpus and after.ram_gib_per_gpu > before.ram_gib_per_gpu


def test_planning_anew_keeps_the_settings_that_a_plugins_stage_had_in_a_shared_process():
    given = made_for([H100], plugins=["acme"]).config["applications"]
    given[0]["deployments"][0]["user_config"]["hung_seconds"] = 777
    planned = cluster_applications(layout_of(ARGS).layout)
    keep_user_configs(given, planned)
    assert deployments_of(planned[0])["sharpener"]["user_config"]["hung_seconds"] == 777


def test_a_config_is_planned_without_the_files_that_only_its_servers_have(tmp_path):
    text = yaml.safe_dump(make_cpu_config({"name": "miniature", "plugins": {"acme": {"weights": __file__}}}).config)
    (tmp_path / "config.yaml").write_text(text.replace(__file__, "/models/acme.pt"))
    served = read_served(tmp_path / "config.yaml")
    assert "sharpener" in stages_of(served.families["miniature"])
    assert "/models/acme.pt does not exist here" in served.missing_file_notes["miniature"]


def test_a_path_that_pods_lack_is_refused_unless_it_is_the_plugins_own_default():
    check_paths([ARGS, {"name": "miniature", "plugins": {"acme": {"weights": "/models/acme.pt"}}}])
    with pytest.raises(InvalidRequestError, match=r"plugins\.acme\.weights of miniature is /home/me/acme\.pt, which pods do not have"):
        check_paths([{"name": "miniature", "plugins": {"acme": {"weights": "/home/me/acme.pt"}}}])


@pytest.mark.parametrize("plugins", ["acme", ["acme"], {"acme": {"weights": "/models/acme.pt"}}])
def test_the_pod_that_downloads_weights_loads_no_plugin(plugins):
    assert pull_command({"name": "wan2.2-5b", "plugins": plugins}) == ["aiprod", "pull", "wan2.2-5b"]


@pytest.fixture
def overlay(tmp_path):
    """An overlay whose plugin has a file on the pods' volume."""
    choice = layout_of({"name": "miniature", "plugins": {"acme": {"weights": __file__}}})
    files = overlay_files(choice, Site(trial_stores=True), Pools(pools=parse_gpus("H100:2")))
    renderer.write_files(tmp_path / "overlay", {name: text.replace(__file__, "/models/acme.pt") for name, text in files.items()})
    return tmp_path / "overlay"


def test_every_worker_mounts_the_volume_with_a_plugins_files(overlay):
    renderer.render(overlay, warn=pytest.fail)
    service = next(yaml.safe_load_all((overlay / renderer.SERVICE_FILE).read_text()))
    groups = service["spec"]["rayClusterConfig"]["workerGroupSpecs"]
    mounts = [[mount["mountPath"] for mount in group["template"]["spec"]["containers"][0]["volumeMounts"]] for group in groups]
    assert [("/models" in paths) for paths in mounts] == [True, True]


def edit(overlay, old, new):
    (overlay / renderer.CONFIG_FILE).write_text((overlay / renderer.CONFIG_FILE).read_text().replace(old, new))


def test_an_overlay_renders_with_a_warning_where_its_plugin_is_not_installed(overlay):
    edit(overlay, "acme:", "elsewhere:")
    warnings = []
    renderer.render(overlay, warn=warnings.append)
    assert ["plugin elsewhere is not installed here" in each for each in warnings] == [True]


def test_an_overlay_with_an_unknown_option_of_a_plugin_is_refused(overlay):
    edit(overlay, "weights: /models", "wieghts: /models")
    with pytest.raises(ConfigError, match="plugin acme has no option wieghts"):
        renderer.render(overlay, warn=pytest.fail)
