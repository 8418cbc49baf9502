"""A report of `aiprod doctor --gpu` replaces the data sheet, and seconds include moving weights."""

import json
from types import SimpleNamespace

import pytest
from typer.testing import CliRunner

from aiprod.capacity.gpus import find_gpu
from aiprod.capacity.memory.fit import OFFLOAD_BLOCKS, fit, time_lone_video, with_saving
from aiprod.capacity.pools import Pools
from aiprod.capacity.rehearsal.operations import Operation
from aiprod.capacity.rehearsal.runner import StageNeeds
from aiprod.capacity.timing.computed_times import with_estimated_times
from aiprod.cli.main import app
from aiprod_components.architectures import family_without_weights, make_family
from aiprod_components.errors import InvalidRequestError
from tests.support.aiprod.capacity.settings import gpu_pools, times, traffic
from tests.support.wording import mentions

FIGURES = {
    "name": "NVIDIA A10G",
    "memory_gb": 23.7,
    "has_bfloat16": True,
    "products": {"16 bits": 60, "tf32": 30, "float32": 20},
    "attention": {"default": 50, "flash": 50, "efficient": 30},
    "convolution": 55,
    "bandwidth": 480,
    "copy_speed": 5,
    "launch_seconds": 0.001,  # so slow that the host decides the miniature's seconds
}


def write_report(folder, name="report.json", **changed):
    (folder / name).write_text(json.dumps({"results": [], "card": FIGURES | changed}))
    return str(folder / name)


def run(*arguments):
    ended = CliRunner().invoke(app, [*arguments, "--json"])
    assert ended.exit_code == 0, ended.stderr
    return json.loads(ended.stdout)


def ltx2():
    return family_without_weights("ltx2", hint="", options={})


def rehearsed(*, passes=1, **gigabytes):
    """Return a stand-in for the rehearsal of stages with these weights, which compute next to nothing."""
    stages = {stage: StageNeeds(size * 10**9, size * 10**9, {Operation(0, 1): 1}) for stage, size in gigabytes.items()}
    return SimpleNamespace(stages=stages, passes_of=lambda stage: passes)


def test_fit_computes_a_video_and_a_layout_from_a_report(tmp_path):
    report = write_report(tmp_path, "h100, at 12:00.json")
    said = run("fit", "miniature", "--card", report, "--count", "2", "--frames", "1", "--steps", "1")
    assert said["card"] == {"name": "NVIDIA A10G", "memory_gb": 23.7, "report": report}
    assert said["lone_video"]["seconds"] == pytest.approx(sum(each["launch_seconds"] for each in said["stages"]), rel=0.01)
    one_by_one = 2 * 3600 / said["lone_video"]["seconds"]
    assert one_by_one < said["layout"]["videos_per_hour"] < 4 * one_by_one  # four requests share the samplers' launches
    assert report in said["layout"]["times"]


def test_capacity_tells_two_reports_of_one_kind_of_gpu_apart(tmp_path):
    slow = write_report(tmp_path, "slow.json", launch_seconds=0.1)
    fast = write_report(tmp_path, "fast.json")
    said = run("capacity", "--model", "miniature", "--gpus", f"{slow}:1,{fast}:4@2", "--request", "num_frames=1")
    (denoiser,) = [each for each in said["deployments"] if each["name"] == "miniature.denoiser"]
    assert denoiser["replicas"] == {"nvidia-a10g-2": 4}


@pytest.mark.parametrize(
    ("content", "said"),
    [
        ({"results": []}, "no speeds ... older version ... aiprod doctor --gpu"),
        ({"card": None}, "no speeds ... CPU"),
        ([], "no speeds"),
        ({"card": {"name": "A10G"}}, "card.memory_gb ... aiprod doctor --gpu"),
        ({"card": FIGURES | {"bandwidth": 0}}, "card.bandwidth must be above 0"),
        ({"card": FIGURES | {"products": {"float32": 20}}}, "card.products.16 bits"),
    ],
)
def test_a_report_without_figures_is_refused(content, said, tmp_path):
    (tmp_path / "report.json").write_text(json.dumps(content))
    with pytest.raises(InvalidRequestError) as refused:
        find_gpu(str(tmp_path / "report.json"))
    assert mentions(refused.value.message, f"report.json ... {said}")


def test_a_simulation_names_a_report_that_is_missing(tmp_path):
    pools = [pool.model_copy(update={"accelerator": str(tmp_path / "lost.json")}) for pool in gpu_pools().pools]
    unknown = times().model_copy(update={"stages": {}})
    with pytest.raises(InvalidRequestError, match=r"lost\.json"):
        with_estimated_times(unknown, traffic(), {"miniature": make_family("miniature")}, Pools(pools=pools))


def test_kubernetes_needs_the_name_of_a_gpu(tmp_path):
    arguments = ["k8s", "init", "miniature", "--gpus", f"{write_report(tmp_path)}:2", "--trial-stores", "-o", str(tmp_path / "overlay")]
    assert mentions(CliRunner().invoke(app, arguments).stderr, "is a report ... H100")


@pytest.mark.parametrize(("memory_gb", "moved_gb"), [(48, 0), (24, 30)])
def test_a_lone_video_waits_for_the_weights_that_do_not_fit_together(memory_gb, moved_gb, tmp_path):
    gpu = find_gpu(write_report(tmp_path, memory_gb=memory_gb))
    video = time_lone_video(rehearsed(upsampler=10, denoiser=20), ltx2(), gpu)
    assert video.seconds == pytest.approx(moved_gb / FIGURES["copy_speed"], abs=0.1)


def test_an_offloaded_stage_waits_for_its_weights_in_each_pass(tmp_path):
    family = with_saving(ltx2(), OFFLOAD_BLOCKS)
    gpu = find_gpu(write_report(tmp_path))
    rehearsal = rehearsed(denoiser=10, upsampler=1, passes=8)
    stage, _ = fit(rehearsal, family, gpu)
    expected = pytest.approx(8 * 10 / FIGURES["copy_speed"], abs=0.1)
    assert (stage.seconds(gpu), time_lone_video(rehearsal, family, gpu).seconds) == (expected, expected)


@pytest.mark.parametrize("is_report", [True, False])
def test_no_layout_is_planned_in_bfloat16_for_gpus_without_it(is_report, tmp_path):
    gpu = write_report(tmp_path, "at 07:00.json", has_bfloat16=False) if is_report else "T4 16GB"
    ended = CliRunner().invoke(app, ["capacity", "--model", "miniature", "--arg", "precision=bfloat16", "--gpus", f"{gpu}:2"])
    assert ended.exit_code and mentions(ended.stderr, "bfloat16 ... precision")
