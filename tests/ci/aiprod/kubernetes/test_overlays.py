"""`aiprod k8s init` writes whole overlays; rendering and applying refuse what would fail in pods."""

import shutil
from datetime import date

import pytest
import yaml
from typer.testing import CliRunner

from aiprod.capacity.gpus import GPUS
from aiprod.cli.main import app
from aiprod.kubernetes.overlay.config_check import check_service
from aiprod.kubernetes.overlay.gpu_nodes import GKE, LABELS, MEMORY_LABEL, node_affinity
from aiprod.kubernetes.overlay.renderer import refuse_stale, stale_files
from aiprod.kubernetes.overlay.site import Site, ports_of
from aiprod_components.errors import ConfigError, InvalidRequestError
from deployments.storage.admin import open_admin_storage
from tests.support.aiprod.capacity.slow_gpus import take_100_seconds_to_sample
from tests.support.aiprod.kubernetes.manifests import (
    cluster,
    groups,
    kustomize,
    needs_kubectl,
    of_kind,
    pod_templates,
    read,
)
from tests.support.aiprod.kubernetes.overlays import SMALL_REQUEST, TINY, init, k8s, publish
from tests.support.aiprod.kubernetes.references import reference_faults
from tests.support.aiprod.kubernetes.strict import needs_crd, schema_faults
from tests.support.graph import ROOT
from tests.support.hub import running_hub

STORES = (
    "--database",
    "postgres://ada@db:6543/videos",
    "--redis",
    "rediss://state:6380",
    "--bucket",
    "s3://ours/videos",
)


@pytest.fixture(scope="module")
def hub(tmp_path_factory):
    folder = tmp_path_factory.mktemp("hub")
    with pytest.MonkeyPatch.context() as patch, running_hub(folder / "cache", patch) as running:
        for name in TINY:
            publish(running, name, folder)
        yield running


@pytest.fixture(scope="module")
def written(hub, tmp_path_factory):
    folder = init(
        tmp_path_factory.mktemp("overlay"),
        "wan2.2-5b",
        "--gpus",
        "H100:2",
        "--trial-stores",
    )
    assert not [file for file in hub.sent if file.endswith(".safetensors")]
    return folder


@pytest.fixture
def overlay(written, tmp_path):
    return shutil.copytree(written, tmp_path / "overlay")


def edit(path, change):
    (content,) = read(path)
    change(content)
    comments = [line for line in path.read_text().splitlines(keepends=True) if line.startswith("#")]
    path.write_text("".join(comments) + yaml.safe_dump(content))


def deployment(config, name):
    return next(each for application in config["applications"] for each in application["deployments"] if each["name"] == name)


def actor(config, name):
    return deployment(config, name)["ray_actor_options"]


def api(config):
    return config["applications"][-1]["args"]


def variables(pod):
    return {each["name"]: each.get("value") for each in pod["spec"]["containers"][0]["env"]}


def rendered_pod(overlay, pool):
    result = k8s("render", overlay)
    assert result.exit_code == 0, result.output
    return groups(read(overlay / "rayservice.yaml"))[pool]["template"]


@needs_kubectl
@needs_crd
def test_an_overlay_is_whole_and_all_its_pods_fetch_into_one_volume(written):
    documents = kustomize(written)
    assert [fault for document in documents for fault in schema_faults(document)] == []
    assert list(reference_faults(documents)) == []
    pods = pod_templates(documents).values()
    ours = [pod for pod in pods if pod["metadata"]["labels"].get("app.kubernetes.io/component") in ("ray", "weights")]
    assert len(ours) == 4
    for pod in ours:
        assert variables(pod)["HF_HOME"].startswith("/cache/") and "HF_TOKEN" in variables(pod)
        claims = [each["persistentVolumeClaim"] for each in pod["spec"]["volumes"] if "persistentVolumeClaim" in each]
        assert claims == [{"claimName": "aiprod-cache"}]


@needs_kubectl
def test_several_models_get_the_operators_stores_and_a_job_that_fetches_each(hub, tmp_path):
    site = (
        *STORES,
        "--env",
        "AWS_ENDPOINT_URL=http://minio:9100",
        "--image",
        "here:5000/ours:12e4567",
        "-n",
        "videos",
    )
    documents = kustomize(
        init(tmp_path, *TINY, "--gpus", "H100:2,L4:1", "--arg", "reference=true", *site),
    )
    assert of_kind(documents, "Namespace")[0]["metadata"]["name"] == "videos"
    assert cluster(documents)["gcsFaultToleranceOptions"]["redisAddress"] == "rediss://state:6380"
    assert variables(groups(documents)["cpu"]["template"])["AIPROD_ADMIN_DATABASE"] == STORES[1]
    rules = [rule for policy in of_kind(documents, "NetworkPolicy") for rule in policy["spec"].get("egress", ())]
    assert {port["port"] for rule in rules for port in rule.get("ports", ())} >= {6543, 6380, 9100}
    (job,) = of_kind(documents, "Job")
    for container, _ in zip(job["spec"]["template"]["spec"]["containers"], TINY, strict=True):
        assert container["image"] == "here:5000/ours:12e4567"
        assert CliRunner().invoke(app, container["command"][1:]).exit_code == 0
        assert "transformer/diffusion_pytorch_model.safetensors" in hub.sent
        hub.sent.clear()


MISTAKES = {
    "aiprod-pool: denoiser": lambda c: actor(c, "denoiser").update(
        label_selector={"aiprod-pool": "denoiser"},
    ),
    "2 GPUs": lambda c: actor(c, "denoiser").update(num_gpus=2),
    "999 CPUs": lambda c: actor(c, "vae_decoder").update(num_cpus=999),
    "3 replicas": lambda c: deployment(c, "denoiser").update(
        autoscaling_config={"min_replicas": 3, "max_replicas": 3},
    ),
    "3 GPUs": lambda c: [actor(c, each).update(num_gpus=0.6) for each in ("text_encoder", "denoiser", "vae_decoder")],
    "http_options.host": lambda c: c["http_options"].update(host="127.0.0.1"),
    "grpc_options.port": lambda c: c["grpc_options"].update(port=9001),
    "proxy_location": lambda c: c.update(proxy_location="HeadOnly"),
    "graph:famly": lambda c: c["applications"][0].update(import_path="deployments.graph:famly"),
    "args.database": lambda c: api(c).pop("database"),
    "args.artifacts": lambda c: api(c).pop("artifacts"),
    "args.families": lambda c: api(c).update(families=[{"name": "miniature"}]),
    "api.dispatcher": lambda c: actor(c, "dispatcher").pop("label_selector"),
    "precison": lambda c: api(c)["families"][0].update(precison="float8"),
    "vae_encoder": lambda c: c["applications"][0]["deployments"].remove(
        deployment(c, "vae_encoder"),
    ),
}


@pytest.mark.parametrize("named", MISTAKES)
def test_a_config_that_would_fail_in_pods_is_neither_rendered_nor_applied(overlay, named):
    edit(overlay / "serve_config.yaml", MISTAKES[named])
    (service,) = read(overlay / "rayservice.yaml")
    result = k8s("render", overlay)
    assert result.exit_code == 2 and named in result.stderr
    assert read(overlay / "rayservice.yaml") == [service]
    service["spec"]["serveConfigV2"] = (overlay / "serve_config.yaml").read_text()
    with pytest.raises(ConfigError, match=named):
        check_service(service, warn=pytest.fail)


def test_a_misspelt_pool_among_several_gets_a_warning(overlay):
    def misspell(config):
        actor(config, "denoiser").update(label_selector={"aiprod-pool": "in(h100,l5)"})

    edit(overlay / "serve_config.yaml", misspell)
    result = k8s("render", overlay)
    assert result.exit_code == 0 and "unknown pool l5" in result.stderr


@pytest.mark.parametrize(
    ("named", "change"),
    [
        ("cache: {gigabytes", lambda pools: pools.pop("cache")),
        ("memory", lambda pools: pools["pools"][0].pop("memory")),
        ("Big_Pool", lambda pools: pools["pools"][0].update(name="Big_Pool")),
    ],
)
def test_pools_that_cannot_be_pods_are_refused(overlay, named, change):
    edit(overlay / "pools.yaml", change)
    result = k8s("render", overlay)
    assert result.exit_code == 2 and named in result.stderr


@pytest.mark.parametrize(
    ("file", "change", "stale"),
    [
        (
            "serve_config.yaml",
            lambda config: api(config).update(retention_hours=1),
            "rayservice.yaml",
        ),
        ("pools.yaml", lambda pools: pools["pools"][1].update(max=9), "rayservice.yaml"),
        ("kustomization.yaml", lambda it: it["images"][0].update(newTag="next"), "rayservice.yaml, weights.yaml"),
    ],
)
def test_an_edit_is_refused_until_it_is_rendered_also_below_another_overlay(
    overlay,
    file,
    change,
    stale,
):
    edit(overlay / "rayservice.yaml", lambda _: None)  # a formatter's work does not count
    edit(overlay / file, change)
    (overlay.parent / "kustomization.yaml").write_text("resources: [overlay]")
    assert ", ".join(stale_files(overlay)) == stale
    with pytest.raises(ConfigError, match=stale):
        refuse_stale(overlay.parent)
    assert k8s("render", overlay).exit_code == 0
    refuse_stale(overlay.parent)


@pytest.mark.parametrize("name", ["rayservice.yaml", "shipped/base/configmap.yaml"])
def test_rendering_keeps_an_edited_file_and_replaces_that_of_an_earlier_release(overlay, name):
    file, right = overlay / name, (overlay / name).read_text()
    first_line = right.partition("\n")[0]
    for mine in (right.replace("name: ", "name: my-", 1), "mine: [", "kind: Mine\n"):
        file.write_text(mine)
        result = k8s("render", overlay)
        assert (result.exit_code, file.read_text()) == (2, mine) and name in result.stderr
    file.write_text(f"{first_line}\nkind: Older\n")
    assert (k8s("render", overlay).exit_code, file.read_text()) == (0, right)


def test_a_pod_has_what_its_template_its_pool_and_the_config_name(overlay):
    template = shutil.copy(overlay / "shipped/base/worker.yaml", overlay / "worker.yaml")
    edit(
        template,
        lambda pod: pod["spec"]["containers"][0].update(
            env=[{"name": "TORCH_HOME", "value": "/mine"}],
        ),
    )
    edit(
        overlay / "pools.yaml",
        lambda it: it["pools"][1].update(notice_seconds=15, node_selector={"ours": "spot"}),
    )
    edit(
        overlay / "pools.yaml",
        lambda it: it.update(start_cache={"claim": "kept", "gigabytes": 200}),
    )
    moderation = {"text": {"url": "https://moderator.invalid/v1", "key_variable": "MODERATOR_KEY"}}
    edit(overlay / "serve_config.yaml", lambda config: api(config).update(moderation=moderation))
    pod = rendered_pod(overlay, "h100")
    assert variables(pod).items() >= {"TORCH_HOME": "/mine", "MODERATOR_KEY": None, "AIPROD_START_CACHE_GB": "200"}.items()
    assert {"name": "start-cache", "persistentVolumeClaim": {"claimName": "kept"}} in pod["spec"]["volumes"]
    assert pod["spec"]["containers"][0]["lifecycle"]["preStop"]["exec"]["command"][-1] == "15"
    assert pod["spec"]["nodeSelector"] == {"ours": "spot"} and "affinity" not in pod["spec"]


@pytest.mark.parametrize("weights", ["ours/private", "/data/wan"])
def test_weights_that_only_pods_may_reach_are_a_warning(overlay, weights):
    edit(
        overlay / "serve_config.yaml",
        lambda config: api(config)["families"][0].update(weights=weights),
    )
    result = k8s("render", overlay)
    assert result.exit_code == 0 and weights in result.stderr


@pytest.mark.parametrize(
    "config",
    sorted(ROOT.glob("tests/promises/released/*/configs/k8s/overlays/*/serve_config.yaml")),
    ids=lambda path: f"{path.parts[-6]}-{path.parent.name}",
)
def test_the_config_of_a_released_overlay_is_rendered(overlay, config):
    shutil.copy(config, overlay)
    pools = yaml.safe_load(config.with_name("pools.yaml").read_text())["pools"]
    shutil.copy(config.with_name("pools.yaml"), overlay)
    assert rendered_pod(overlay, pools[-1]["name"])


@pytest.mark.parametrize(
    "options",
    [
        {"database": "postgres://ada:hunter2@db/x"},
        {"database": "postgres://db/x?password=hunter2"},
        {"redis": "redis://:hunter2@state:6379"},
        {"env": {"HF_TOKEN": "hunter2"}},
        {"env": {"HTTPS_PROXY": "http://ada:hunter2@proxy:3128"}},
        {"database": "sqlite:///jobs"},
        {"bucket": "/data"},
        {"image": "https://registry/aiprod"},
        {"namespace": "My Videos"},
        {"storage_class": "Fast NFS"},
        {"redis": "redis://state:99999"},
        {"env": {"AWS_ENDPOINT_URL": "http://bucket:90000"}},
        {"redis": "redis://state:6379", "trial_stores": True},
    ],
)
def test_a_wrong_option_is_named_and_a_password_is_not_repeated(options):
    with pytest.raises(InvalidRequestError) as refused:
        Site(**options)
    assert refused.value.field == next(iter(options)) and "hunter2" not in refused.value.message


def test_a_latency_goal_gives_a_pod_the_gpus_of_a_group_of_ranks(hub, tmp_path, monkeypatch):
    take_100_seconds_to_sample(monkeypatch)
    small = ("--request=size=64x64", "--request=num_frames=1")
    result = k8s("init", "wan2.1-1.3b", "--gpus", "H100:4", "--slo", "p50=40s", "--trial-stores", *small, "-o", tmp_path)
    assert result.exit_code == 0, result.output
    group = groups(read(tmp_path / "rayservice.yaml"))["h100-x4"]
    assert (group["minReplicas"], group["template"]["spec"]["containers"][0]["resources"]["limits"]["nvidia.com/gpu"]) == (1, "4")
    process = deployment(read(tmp_path / "serve_config.yaml")[0], "stages")
    assert (process["num_replicas"], process["placement_group_bundle_label_selector"]) == (1, [{"aiprod-pool": "h100-x4"}])


def test_init_keeps_an_overlay_and_refuses_weights_that_pods_lack(written, tiny, tmp_path):
    assert "--force" in k8s("init", "miniature", "--gpus", "L4", "-o", written).stderr
    result = k8s("init", tiny["wan"], "--gpus", "L4", "-o", tmp_path / "new")
    assert result.exit_code == 2 and "/models" in result.stderr and not (tmp_path / "new").exists()


@pytest.mark.parametrize("name", ["Big_Pool", pytest.param("cpu", marks=pytest.mark.slow)])
def test_a_refused_init_replaces_no_file(overlay, tmp_path, name):
    before = {file: file.read_text() for file in overlay.rglob("*.yaml")}
    pools = tmp_path / "given.yaml"
    pools.write_text(yaml.safe_dump({"pools": [{"name": name, "accelerator": "L4"}]}))
    result = k8s("init", "wan2.2-5b", *SMALL_REQUEST, "--pools", pools, "-o", overlay, "--force")
    assert result.exit_code == 2 and name in result.stderr and "nothing was written" in result.stderr
    assert {file: file.read_text() for file in overlay.rglob("*.yaml")} == before


@pytest.mark.slow
def test_planning_anew_for_a_smaller_model_does_not_shrink_the_claim(overlay):
    def claim():
        return of_kind(read(overlay / "weights.yaml"), "PersistentVolumeClaim")

    before = claim()
    init(overlay, "wan2.1-1.3b", "--gpus", "H100:2", "--trial-stores", "--force")
    assert before and claim() == before

    (overlay / "pools.yaml").write_text("pools: [")
    init(overlay, "wan2.1-1.3b", "--gpus", "H100:2", "--trial-stores", "--force")
    assert claim() != before, "a damaged overlay is replaced whole"


def test_init_asks_for_a_folder(overlay):
    result = k8s("init", "miniature", "--gpus", "L4", "-o", overlay / "pools.yaml")
    assert result.exit_code == 2 and "--output" in result.stderr


def test_the_suggested_command_renders_a_dated_tag_in_a_folder_with_a_space(overlay):
    folder = overlay.rename(overlay.with_name("my overlay"))
    edit(folder / "kustomization.yaml", lambda it: it["images"][0].update(newTag=date(2026, 1, 2)))
    with pytest.raises(ConfigError, match=f"render '{folder}'"):
        refuse_stale(folder)
    assert k8s("render", folder).exit_code == 0


def test_resources_must_be_a_list(overlay):
    edit(overlay / "kustomization.yaml", lambda it: it.update(resources=3))
    result = k8s("render", overlay)
    assert result.exit_code == 2 and "resources is 3" in result.stderr


def test_each_host_of_an_address_has_a_port():
    assert ports_of("postgresql://ada@one:5433,two/aiprod") == {5433, 5432}
    assert ports_of("http://one[:81/path") == {81}
    assert ports_of("eu-central-1") == set()


@pytest.mark.parametrize(
    ("card", "label", "value"),
    [("l4", GKE, "nvidia-l4"), ("A100 40GB", GKE, "nvidia-tesla-a100"), ("48GB", MEMORY_LABEL, "41198")],
)
def test_nodes_are_found_by_the_name_or_the_memory_of_their_gpu(card, label, value):
    (required,) = node_affinity(card)["nodeAffinity"].values()
    choices = {each["key"]: each["values"] for term in required["nodeSelectorTerms"] for each in term["matchExpressions"]}
    assert choices[label] == [value]
    assert LABELS.keys() >= {each.name for each in GPUS}


def test_in_a_pod_keys_go_to_the_servers_database_or_nowhere(tmp_path, monkeypatch):
    monkeypatch.setenv("AIPROD_DATA", str(tmp_path / "data"))
    monkeypatch.setenv("KUBERAY_GEN_RAY_START_CMD", "ray start")
    for variable, value in {
        "AIPROD_ADMIN_DATABASE": f"sqlite:///{tmp_path}/theirs",
        "AIPROD_PEPPER": "p" * 32,
    }.items():
        monkeypatch.delenv(variable, raising=False)
        with pytest.raises(ConfigError) as refused:
            open_admin_storage(ROOT / "serve_config.yaml")
        assert refused.value.field == variable and not list(tmp_path.iterdir())
        monkeypatch.setenv(variable, value)
    assert CliRunner().invoke(app, ["keys", "create", "me"]).exit_code == 0
    assert (tmp_path / "theirs").is_file() and not (tmp_path / "data/jobs.sqlite").exists()
