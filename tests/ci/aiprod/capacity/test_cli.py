"""`aiprod capacity`: tables, JSON, written configs and exit codes."""

import json
from pathlib import Path
from typing import Any
from unittest.mock import Mock

import pytest
import yaml

from aiprod.capacity.timing.times import Times
from aiprod_components.files.written_values import read_model
from deployments.config.serve_config import check_config
from tests.support.aiprod.capacity.settings import DRAFT, cpu_pools, gpu_pools, times, traffic
from tests.support.client.fixtures import real_server as real_server
from tests.support.client.fixtures import server as server
from tests.support.commands import refused, run
from tests.support.graph import ROOT
from tests.support.scripted import json_answer
from tests.support.served import Server
from tests.support.wording import mentions

EXAMPLES = ROOT / "examples/capacity"


@pytest.fixture
def files(tmp_path: Path) -> dict[str, str]:
    """Options that name a traffic, times and pools."""
    for name, content in {"traffic": traffic(seconds=120), "times": times(), "pools": gpu_pools()}.items():
        (tmp_path / f"{name}.yaml").write_text(yaml.safe_dump(content.model_dump(mode="json")))
    return {f"--{name}": str(tmp_path / f"{name}.yaml") for name in ("traffic", "times", "pools")}


def options(files: dict[str, str], **more: str) -> list[str]:
    named = {**files, **{f"--{name}": value for name, value in more.items()}}
    return ["capacity", *(word for pair in named.items() for word in pair)]


def test_a_plan_is_printed_as_a_table_with_a_summary(files: dict[str, str]) -> None:
    result = run(*options(files, slo="p95=12s"))
    assert result.exit_code == 0, result.output
    lines = result.stdout.splitlines()
    assert lines[0].split() == ["family", "stage", "pool", "replicas", "busy", "wait", "a", "video"]
    assert [line.split()[1] for line in lines[1:6]] == ["text_encoder", "denoiser", "upsampler", "refiner", "vae_decoder"]
    message = "\n".join(lines)
    for word in ("p95=12s holds", "for 1,000 videos", "breaks first: miniature.", "stage times: a test"):
        assert word in message


def test_a_plan_is_json_and_a_valid_config(files: dict[str, str], tmp_path: Path) -> None:
    result = run(*options(files, slo="p95=12s", output=str(tmp_path / "serve_config.yaml")), "--json")
    report = json.loads(result.stdout)
    config = check_config(tmp_path / "serve_config.yaml")
    replicas = {each["name"]: each.get("num_replicas") for each in config["applications"][0]["deployments"]}
    assert {stage["stage"]: replicas[stage["stage"]] for stage in report["stages"]} == {s["stage"]: s["replicas"] for s in report["stages"]}
    assert report["holds"] and report["breaks_first"]["factor"] > 1 and report["monolith"] is None


def test_an_slo_that_does_not_hold_gives_exit_code_1(files: dict[str, str]) -> None:
    for name, content in {"traffic": traffic(per_second=0.13), "pools": cpu_pools()}.items():
        Path(files[f"--{name}"]).write_text(yaml.safe_dump(content.model_dump(mode="json")))
    result = run(*options(files, slo="p95=10s"))
    assert refused(result, code=1).startswith("p95=10s does not hold: p95 is ")
    assert "p95=10s does not hold" in result.stdout


@pytest.mark.parametrize(
    ("change", "message"),
    [
        ({"slo": "fast"}, "slo: 'fast' ... p95=60s"),
        ({"slo": "p95=1s"}, "slo: p95 ... 7.2 s, above 1 s"),
        ({"traffic": "absent.yaml"}, "absent.yaml cannot be read"),
        ({"pools": "absent.yaml"}, "absent.yaml cannot be read"),
        ({"config": "absent.yaml"}, "absent.yaml cannot be read"),
        ({"output": "absent/config.yaml"}, "folder absent ... make it"),
    ],
)
def test_bad_input_is_one_line_and_exit_code_2(files: dict[str, str], change: dict[str, str], message: str) -> None:
    assert mentions(refused(run(*options(files, **change)), code=2), message)


def test_the_plan_is_shown_though_its_config_cannot_be_written(
    files: dict[str, str], tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("aiprod.capacity.serve_config.write_config", Mock(side_effect=OSError("the disk is full")))
    result = run(*options(files, output=str(tmp_path / "planned.yaml")))
    assert refused(result, code=1) == "the disk is full" and "p95=60s holds" in result.stdout


def test_a_fault_in_a_file_names_file_and_field(files: dict[str, str]) -> None:
    path = Path(files["--pools"])
    pools = yaml.safe_load(path.read_text())
    pools["pools"][0]["price"] = pools["pools"][0].pop("price_per_hour")
    path.write_text(yaml.safe_dump(pools))
    message = refused(run(*options(files)), code=2)
    assert message.startswith(f"{path}: line ")
    assert "pools.0.price is unknown" in message and "price_per_hour" in message


def test_a_traffic_must_be_named() -> None:
    assert "name a file with --traffic" in refused(run("capacity"), code=2)


@pytest.mark.parametrize("folder", [pytest.param("ltx2", marks=pytest.mark.slow), "miniature"])
def test_the_examples_can_be_planned(folder: str) -> None:
    config = {"ltx2": ROOT / "examples/ltx2/l4-h100.yaml", "miniature": ROOT / "serve_config.yaml"}[folder]
    names = {f"--{name}": str(EXAMPLES / folder / f"{name}.yaml") for name in ("traffic", "times", "pools")}
    result = run(*options(names, config=str(config), slo="p95=60s"), "--json")
    assert result.exit_code == 0, result.output
    report = json.loads(result.stdout)
    assert report["holds"] and report["breaks_first"]["factor"] > 1


def test_a_server_is_calibrated_from_its_videos(server: Server, tmp_path: Path) -> None:
    steps = {"prompt": "text_encoder", "draft": "denoiser", "doubled": "upsampler", "refined": "refiner"}
    steps |= {"sound": "audio_decoder", "video": "vae_decoder"}
    lines: list[dict[str, Any]] = [
        {"step": step, "stage": stage, "replica": "a", "queued_seconds": 0.01, "run_seconds": 0.5, "cache_hit": False, "attempt": 1}
        for step, stage in steps.items()
    ]
    cost = json.loads(run("plan", "a ball", "--json", "--model", "miniature/distilled", "--size", "64x64", "--frames", "5").stdout)
    shown = {**DRAFT, "prompt": "a ball", "fps": 16.0, "seed": 3, "cost": round(sum(step["cost"] for step in cost["steps"]), 3)}
    done = {"id": "video_1", "status": "completed", "progress": 100, **shown, "stages": lines}
    failed = {"id": "video_2", "status": "failed", "progress": 3, **shown}
    server.answers["GET /v1/videos"] = json_answer({"data": [done, failed], "has_more": False})
    result = run("capacity", "calibrate", "--output", str(tmp_path / "times.yaml"), server=server.url)
    assert result.exit_code == 0, result.output
    assert "from 1 videos, 1 skipped" in result.stderr
    found = read_model(tmp_path / "times.yaml", Times)
    assert found.source == f"2 videos of {server.url}" and set(found.stages["miniature"]) == set(steps.values())


def test_a_result_needs_its_traffic(tmp_path: Path) -> None:
    result = run("capacity", "calibrate", "--output", str(tmp_path / "times.yaml"), "--result", str(tmp_path / "result.json"))
    assert "--result and --traffic belong together" in refused(result, code=2)
