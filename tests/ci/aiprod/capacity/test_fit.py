"""A rehearsal without weights says what the stages really take, and which GPUs they fit on."""

import json
from collections.abc import Callable
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import Any

import pytest
import torch
from typer.testing import CliRunner

from aiprod.capacity.gpus import GPUKind, find_gpu
from aiprod.capacity.rehearsal.runner import Meter, Rehearsal
from aiprod.capacity.timing.computed_times import with_estimated_times
from aiprod.cli.main import app
from aiprod.cli.serving import generated_config
from aiprod.cli.videos.inprocess import plan_request
from aiprod_client.settings import VideoSettings
from aiprod_components.architectures import make_family
from aiprod_components.errors import ConfigError, InvalidRequestError
from aiprod_components.kernels.convolution import ONEDNN_DEVICE_TYPES, Conv3d
from aiprod_components.pipelines import parse_request
from aiprod_components.plan import OtherFamily
from deployments.config.serve_config import check_config
from testbed.instruments.allocator_memory import as_on_a_cpu, compare, max_taken
from tests.support.aiprod.capacity.settings import cpu_pools, gpu_pools, times, traffic
from tests.support.tiny_models import make_folder, write_model
from tests.support.wording import mentions


def test_the_miniature_takes_the_memory_that_was_rehearsed():
    family = make_family("miniature")
    request = {"prompt": "a red ball", "height": 128, "width": 128, "num_frames": 17, "seed": 1, "num_inference_steps": 2}
    rows = list(compare(family, parse_request(request | {"pipeline": "ti2vid_two_stages"}, family=family).plan(family)))
    assert rows
    for row in rows:
        assert row["rehearsed"] == pytest.approx(row["taken"], rel=0.1, abs=2e6), row


@pytest.mark.skipif(not ONEDNN_DEVICE_TYPES, reason="oneDNN convolves on x86 only")
@pytest.mark.parametrize("layout", [torch.contiguous_format, torch.channels_last_3d])
@pytest.mark.parametrize(("inputs", "outputs", "kernel"), [(80, 80, 3), (3, 24, 3), (80, 8, 3), (80, 320, 1)])
@torch.inference_mode()
def test_a_convolution_is_rehearsed_with_the_copies_of_onednn(inputs: int, outputs: int, kernel: int, layout: torch.memory_format):
    def prepare(device: str) -> Callable[[], torch.Tensor]:
        volume = torch.zeros(1, inputs, 9, 16, 16, device=device).contiguous(memory_format=layout)
        return partial(Conv3d(inputs, outputs, kernel, padding=kernel // 2, device=device), volume)

    with as_on_a_cpu(), Meter() as meter:
        convolve = prepare("meta")
        before = meter.begin()
        convolve()
    # Some kernels take several blocks of channels at once, and fill the weights up to that.
    assert meter.peak_bytes - before == pytest.approx(max_taken(prepare("cpu"))[1], rel=0.1)


def run(*arguments: str) -> tuple[int, Any]:
    ended = CliRunner().invoke(app, ["fit", *arguments, "--json"])
    return ended.exit_code, json.loads(ended.stdout) if ended.stdout else ended.stderr


def test_a_stage_that_does_not_fit_is_named_with_the_ways_out_though_no_config_can_be_saved(
    monkeypatch: pytest.MonkeyPatch, tmp_path: Path
):
    monkeypatch.setattr(generated_config, "find_gpus", lambda: [GPUKind("T4", 0.01)])
    code, report = run("miniature", "--card", "0.6GB", "--size", "256x256", "--frames", "33", "--save", str(tmp_path / "made.yaml"))
    (lacking,) = [stage for stage in report["stages"] if not stage["fits"]]
    assert code == 1 and lacking["stage"] == "vae_decoder" and lacking["ways_out"] == ["a pool of L4"]
    assert "saved" not in report and not (tmp_path / "made.yaml").exists()


@pytest.mark.parametrize(("name", "write"), [("ltx2", lambda at: make_folder(at, "2.3")), ("wan", lambda at: write_model("wan-2.1", at))])
@pytest.mark.slow
def test_models_of_diffusers_are_rehearsed_by_the_configs_in_their_folder(name: str, write: Callable[[Path], Path], tmp_path: Path):
    family = make_family(name, weights=str(write(tmp_path / name)))
    plan = plan_request("a red ball", VideoSettings(model=name, size="128x64", num_frames=17, seed=1), family=family).plan
    needs = Rehearsal(family, plan).stages["denoiser"]
    assert needs.weight_bytes == pytest.approx(sum(weight.nbytes for weight in family.load("transformer").parameters()), rel=0.1)
    assert needs.peak_bytes > needs.weight_bytes and needs.flops > 0


def test_a_model_on_another_server_is_refused():
    family = make_family("h3", engine="vllm-omni", url="http://engine.test/v1")
    with pytest.raises(ConfigError, match="h3 is on another server"):
        Rehearsal(family, plan_request("a red ball", VideoSettings(model="h3"), family=family).plan)
    assert mentions(run("h3")[1], "`aiprod models` ... --weights")


def test_a_pipeline_that_begins_with_a_video_is_refused_with_a_way_out():
    code, output = run("miniature/retake")
    assert code == 2 and mentions(output, "retake needs a video ... leave /retake out")


@pytest.mark.slow
def test_ltx2_takes_args_without_its_folder():
    plain, narrow = (run("ltx2/distilled", "--size", "64x64", "--frames", "1", *more)[1] for more in ((), ("--arg", "precision=float8")))
    weights = [next(each["weights_gb"] for each in report["stages"] if each["stage"] == "denoiser") for report in (plain, narrow)]
    assert weights[1] == pytest.approx(weights[0] / 2, rel=0.05) and narrow["family"].endswith("float8")


@pytest.mark.parametrize(
    ("model", "arg", "said"),
    [("miniature", "offload=group", "offload"), ("miniature", "fast=true", "--arg fast is unknown"), ("ltx2", "loras=.", "--weights")],
)
def test_an_arg_that_the_model_does_not_take_is_refused(model: str, arg: str, said: str):
    code, message = run(model, "--arg", arg)
    assert code and said in message


def test_the_saved_config_is_valid(tmp_path: Path, monkeypatch: pytest.MonkeyPatch):
    monkeypatch.setattr(generated_config, "find_gpus", list)
    code, report = run("miniature", "--card", "H100", "--count", "3", "--frames", "5", "--save", str(tmp_path / "made.yaml"))
    assert code == 0 and mentions(report["saved"], "3 × H100 ... shared processes")
    assert report["layout"]["use"] == pytest.approx(1) and report["layout"]["alternative"]["form"] == "pools"
    assert check_config(tmp_path / "made.yaml")


@pytest.mark.parametrize(
    ("text", "name"),
    [
        ("NVIDIA H100 80GB HBM3", "H100"),
        ("l40s", "L40S"),
        ("A100-SXM4-40GB", "A100 of 40 GB"),
        ("141 GB", "H200"),
        ("32gb", "RTX 5090"),
        ("16gb", "a GPU of 16 GB"),
        ("NVIDIA GeForce RTX 5090", "RTX 5090"),
        ("NVIDIA RTX PRO 6000 Blackwell Server Edition", "RTX PRO 6000"),
        ("rtxpro6000", "RTX PRO 6000"),
        ("80", "H100"),
        ("48G", "L40S"),
        ("H100 80 GiB", "H100 of 85.9 GB"),
        ("4090", "RTX 4090"),
        ("A10G 24GB", "A10G 24GB"),
    ],
)
def test_a_gpu_is_known_by_its_name_or_its_memory(text: str, name: str):
    assert find_gpu(text).name == name


# The "total capacity" in published out-of-memory messages of PyTorch.
REPORTED_GIB = {"L4": 22.03, "4090": 23.52, "5090": 31.36, "L40S": 44.39, "H100": 79.18, "PRO 6000": 94.97, "H200": 139.8, "B200": 178.35}


@pytest.mark.parametrize("name", REPORTED_GIB)
def test_a_known_gpu_has_the_memory_that_cuda_reports(name: str):
    assert 0 <= REPORTED_GIB[name] * 2**30 / 1e9 - find_gpu(name).memory_gb < 0.15


@pytest.mark.parametrize("text", ["fast", "L40", "RTX 6000 Ada", "A6000", "0", "NVIDIA A10G", "T4G", "1,5GB"])
def test_an_unknown_gpu_is_refused_with_those_there_are(text: str):
    with pytest.raises(InvalidRequestError, match=rf"card '{text}' is unknown.*L4"):
        find_gpu(text)


def test_the_planner_computes_the_times_that_nobody_measured():
    known = times()
    measured = known.model_copy(update={"stages": {"miniature": {"denoiser": known.of("miniature", "denoiser")}}})
    found = with_estimated_times(measured, traffic(), {"miniature": make_family("miniature")}, gpu_pools())
    assert found.of("miniature", "denoiser") == known.of("miniature", "denoiser")
    assert 0 < found.of("miniature", "refiner").seconds(100) < 1 and "computed for" in found.source
    assert with_estimated_times(known, traffic(), {"miniature": make_family("miniature")}, cpu_pools()) is known


def test_steps_of_another_model_are_not_rehearsed_as_the_plans_own():
    family = make_family("miniature")
    plan = parse_request({"prompt": "a red ball"}, family=family).plan(family)
    first, *rest = plan.steps
    mixed = replace(plan, steps=(replace(first, other_family=OtherFamily("flux", plan.grid)), *rest))
    with pytest.raises(ConfigError, match=r"flux\.text_encoder is another model's stage"):
        Rehearsal(family, mixed)
