"""The planners that rehearse place a plugin's stages by their declarations. The plugin's classes fail if they are built."""

import json

import pytest
import yaml

from aiprod.capacity.gpus import find_gpu
from aiprod.capacity.layouts.rehearsed_costs import rehearse_models
from aiprod.capacity.memory.gpu_loads import find_refusals
from aiprod.capacity.memory.placed_stages import certainly_colocated, find_placed_stages
from aiprod.capacity.pools import parse_gpus
from aiprod.capacity.rehearsal.runner import Rehearsal
from aiprod.cli.serving.generated_config import make_cpu_config
from aiprod_components.architectures import make_family
from aiprod_components.miniature import SHIPPED_WEIGHTS
from aiprod_components.pipelines import parse_request
from deployments.config.serve_config import read_config
from deployments.config.view import ServeConfig
from tests.support.aiprod.capacity.layouts import made_for
from tests.support.commands import run
from tests.support.plugins import acme, site

__all__ = ["acme", "site"]

SMALL = {"pipeline": "ti2vid_one_stage", "size": "32x32", "num_frames": 5, "num_inference_steps": 2}
REQUEST = [word for name, value in SMALL.items() for word in ("--request", f"{name}={value}")]

pytestmark = pytest.mark.usefixtures("acme")


def report_of(*words):
    result = run(*map(str, words), "--json")
    assert result.exit_code == 0, result.output
    return json.loads(result.stdout)


def test_a_stage_takes_as_long_as_its_cost_in_passes_through_the_denoiser():
    family = make_family("miniature", plugins=["acme"])
    request = parse_request({"prompt": "a ball", "pipeline": "ti2vid_one_stage", "num_inference_steps": 2}, family=family)
    rehearsal = Rehearsal(family, request.plan(family))
    stages = {name: rehearsal.needs_of(name) for name in ("denoiser", "tuner", "vae_decoder", "stamper")}
    gpu = find_gpu("H100")
    one_pass = stages["denoiser"].seconds(gpu) / rehearsal.passes_of("denoiser")
    assert stages["tuner"].seconds(gpu) == pytest.approx(3 * one_pass, rel=0.1)  # a pass also has the few tokens of the audio
    assert stages["vae_decoder"].host_cpu_seconds == 0 < stages["stamper"].host_cpu_seconds  # the last stage on frames encodes


def test_fit_names_a_stage_that_is_too_large_although_the_request_does_not_call_it():
    result = run("fit", "miniature/plain", "--plugin", "acme", "--card", "8GB", "--json")
    stages = {each["stage"]: each for each in json.loads(result.stdout)["stages"]}
    assert [stages[name]["peak_gb"] for name in ("tuner", "sharpener", "stamper")] == [2, 10, 0]
    assert result.exit_code == 1 and "too small for sharpener" in result.stderr


def test_the_check_before_the_start_counts_the_declared_memory():
    family = make_family("miniature", plugins=["acme"])
    config = ServeConfig(made_for([find_gpu("H100")], pools=True, plugins=["acme"]).config)
    groups = certainly_colocated(find_placed_stages(config, [family]), gpu_count=1)
    (refusal,) = find_refusals(family, groups, find_gpu("11GB"))
    assert "sharpener" in refusal and "stamper" not in refusal


def test_capacity_writes_a_config_with_every_stage(tmp_path):
    output = tmp_path / "planned.yaml"
    report = report_of(
        "capacity", "--model", "miniature", "--plugin", "acme", "--gpus", "H100:4", *REQUEST, "--slo", "p95=60s", "-o", output
    )
    busy = {each["name"].removeprefix("miniature."): each["busy"] for each in report["deployments"]}
    assert busy["sharpener"] == 0 < busy["stamper"] < 1 and report["holds"]
    gpus = {each.name: each.ray_actor_options.num_gpus for each in read_config(output)[0].deployments}
    assert gpus["stamper"] == 0 < gpus["sharpener"]


def test_k8s_init_writes_an_overlay_with_the_plugin(tmp_path):
    report_of("k8s", "init", "miniature", "--plugin", "acme", "--arg", "acme.sizes=[4]", "--gpus", "L4:2", *REQUEST, "-o", tmp_path / "k8s")
    model, *_ = yaml.safe_load((tmp_path / "k8s/serve_config.yaml").read_text())["applications"]
    assert model["args"]["plugins"] == {"acme": {"sizes": [4]}}
    assert {"tuner", "sharpener", "stamper"} <= {each["name"] for each in model["deployments"]}


def test_a_pipeline_across_models_gives_work_to_both():
    models = ["--model", "miniature", "--model", "other=miniature", "--plugin", "miniature:acme"]
    report = report_of("capacity", *models, "--gpus", "H100:4", "--request", "model=miniature/redrawn")
    busy = {stage: each["busy"] for each in report["deployments"] for stage in each["serves"]}
    assert min(busy[stage] for stage in ("other.denoiser", "miniature.vae_encoder", "miniature.stamper")) > 0
    assert report["latencies"][0]["latency_seconds"]["p50"] > 0


@pytest.mark.slow
def test_the_steps_of_another_model_count_as_that_models_work():
    models = [{"name": "miniature", "plugins": ["acme"]}, {"name": "other", "weights": str(SHIPPED_WEIGHTS)}]
    sketch = {"model": "other/ti2vid_one_stage", "size": "64x64", "num_frames": 5, "num_inference_steps": 2}
    composed, alone = (rehearse_models(models, parse_gpus("H100"), [(body, 1)]) for body in ({"model": "miniature/redrawn"}, sketch))
    seconds = [costs.models[1].variants[0].stages["denoiser"].ways[0].seconds["H100"] for costs in (composed, alone)]
    assert seconds[0] == pytest.approx(seconds[1]) and seconds[0] > 0


def test_pools_that_name_their_stages_get_replicas_for_a_plugins(tmp_path):
    stages = {name: {"gpus": 0.1} for name in ("text_encoder", "denoiser", "tuner", "vae_decoder", "stamper")}
    arrival = {"kind": "poisson", "per_second": 1}
    files = {
        "pools": {"pools": [{"name": "gpu", "accelerator": "L4", "price_per_hour": 1, "stages": stages}]},
        "traffic": {"name": "small", "seconds": 20, "classes": [{"name": "small", "request": SMALL, "arrival": arrival}]},
        "config": make_cpu_config({"name": "miniature", "plugins": ["acme"]}).config,
    }
    for name, content in files.items():
        (tmp_path / f"{name}.yaml").write_text(yaml.safe_dump(content))
    report = report_of("capacity", *(word for name in files for word in (f"--{name}", tmp_path / f"{name}.yaml")))
    assert [each["stage"] for each in report["stages"]][-2:] == ["tuner", "stamper"]
