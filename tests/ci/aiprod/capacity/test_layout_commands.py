"""`aiprod serve` and `aiprod capacity` plan layouts. The GPUs are pretended, and no server starts."""

import json
import queue
from contextlib import nullcontext
from types import SimpleNamespace

import pytest
import yaml
from typer.testing import CliRunner

from aiprod.capacity.gpus import GPUKind
from aiprod.capacity.memory.placed_stages import find_placed_stages
from aiprod.cli import main
from aiprod.cli.serving import generated_config, planned_start, rehearsal_process
from aiprod.cli.serving.server_setup import ServerError
from aiprod.default_config import DEFAULT_CONFIG
from aiprod_client.client import Client
from deployments.config.serve_config import check_config, read_config
from tests.support.aiprod.capacity.slow_gpus import take_100_seconds_to_sample
from tests.support.tiny_models import write_model
from tests.support.wording import mentions

H100 = GPUKind("NVIDIA H100 80GB HBM3", 85.02)
SMALL = {"pipeline": "ti2vid_one_stage", "size": "32x32", "num_frames": 1}
ASKED = [word for name, value in SMALL.items() for word in ("--request", f"{name}={value}")]


def aiprod(*words):
    return CliRunner().invoke(main.app, list(map(str, words)), catch_exceptions=False)


def capacity(*words):
    ended = aiprod("capacity", *words, "--json")
    assert ended.exit_code == 0, ended.stderr
    return json.loads(ended.stdout)


@pytest.fixture
def waited(monkeypatch):
    """Give the machine two cards, rehearse in this process, and note whether the start waits for that."""
    waits = []

    def start_rehearsal(subject, question, *, is_urgent):
        waits.append(is_urgent)
        found = rehearsal_process.rehearse(
            json.loads(json.dumps({"subject": subject, **question, "request": question["request"] or SMALL}))
        )
        return nullcontext(lambda: json.loads(json.dumps(found)))

    def refuse(*_, **__):
        raise ServerError("not started")

    monkeypatch.setattr(generated_config, "find_gpus", lambda: [H100] * 2)
    monkeypatch.setattr(planned_start, "start_rehearsal", start_rehearsal)
    monkeypatch.setattr("aiprod.cli.serving.serve.running_server", refuse)
    return waits


def test_serve_plans_pools_for_the_gpus_of_the_machine(waited, tmp_path):
    said = aiprod("serve", "miniature", "--pools", *ASKED, "--save", tmp_path / "made.yaml").stderr
    assert mentions(
        " ".join(said.split()), "miniature.denoiser: 2 ... 32x32x1 ... videos an hour ... bottleneck ... not chosen ... not started"
    )
    assert waited == [True] and len(check_config(tmp_path / "made.yaml")["applications"][0]["deployments"]) > 1


def test_serve_tells_the_figures_later_where_the_layout_is_certain(waited, tmp_path):
    lines = queue.Queue()
    with planned_start.planned_config([{"name": "miniature"}], tmp_path / "made.yaml", request={}, pools=False, api_args={}, say=lines.put):
        assert waited == [False] and "shared processes" in lines.get_nowait()
        assert "videos an hour" in lines.get(timeout=60)


@pytest.mark.parametrize("found", [{}, {rehearsal_process.FAILURE: "it asks for numbers"}])
def test_a_failed_rehearsal_is_reported_and_no_request_is_ignored(found, waited, monkeypatch):
    monkeypatch.setattr(planned_start, "start_rehearsal", lambda *_, **__: nullcontext(lambda: found))
    said = " ".join(aiprod("serve", "miniature", "--pools").stderr.split())
    assert mentions(said, " ... ".join(["warning", "rehearsal", *found.values(), "not started"]))
    said = aiprod("serve", "miniature", *ASKED).stderr
    assert "--request" in said and "not started" not in said


@pytest.mark.slow
def test_a_child_process_rehearses_the_costs():
    question = {"families": [{"name": "miniature"}], "gpus": [{"name": "L4", "memory_gb": 24}], "request": SMALL}
    with rehearsal_process.start_rehearsal(rehearsal_process.COSTS, question, is_urgent=True) as answers:
        assert answers()["source"]


def test_a_traffic_file_sizes_the_models_of_a_config_and_equal_stages_get_one_pool(tmp_path):
    folder = str(write_model("wan-2.1", tmp_path / "wan"))
    families = [{"name": "a", "weights": folder}, {"name": "b", "weights": folder, "cache": 0.1}]
    config = yaml.safe_load(DEFAULT_CONFIG.read_text())
    served, api = config["applications"]
    own = [served | {"name": each["name"], "args": each, "deployments": []} for each in families]
    own[0]["deployments"] = [{"name": "text_encoder", "user_config": {"prompts": ["a kite"]}}]
    config["applications"] = [*own, api | {"args": {"families": families}}]
    (tmp_path / "given.yaml").write_text(yaml.safe_dump(config))
    body = {"size": "32x32", "num_frames": 1}
    classes = [
        {"name": name, "request": body | {"model": name}, "arrival": {"kind": "at", "seconds": [0] * count}}
        for name, count in (("a", 9), ("b", 1))
    ]
    (tmp_path / "traffic.yaml").write_text(yaml.safe_dump({"name": "two", "seconds": 1, "classes": classes}))
    files = ["--config", tmp_path / "given.yaml", "--traffic", tmp_path / "traffic.yaml", "-o", tmp_path / "planned.yaml"]
    found = {each["name"]: each for each in capacity("--gpus", "0.9GB:14", *files)["deployments"]}  # a card holds one process
    assert "a kite" in (tmp_path / "planned.yaml").read_text()
    assert found["a.text_encoder"]["serves"] == ["a.text_encoder", "b.text_encoder"]
    assert sum(found["a.denoiser"]["replicas"].values()) > 3 * sum(found["b.denoiser"]["replicas"].values())
    assert check_config(tmp_path / "planned.yaml")["applications"][0]["autoscaling_policy"]["policy_kwargs"]["cards"]


def test_a_servers_receipts_replace_the_computed_seconds(monkeypatch, tmp_path):
    def job(seconds, **changes):
        stages = [{"step": "draft", "stage": "denoiser", "queued_seconds": 50, "run_seconds": seconds}]
        return SimpleNamespace(record={"model": "miniature", "status": "completed", "stages": stages, **SMALL, **changes})

    jobs = [job(10), job(30), job(500, status="failed"), job(500, model="other")]
    monkeypatch.setattr(Client, "iterate", lambda _: iter(jobs))
    (tmp_path / "pools.yaml").write_text("pools: [{name: cpu, api: true}, {name: big, accelerator: H100, gpus: 1, max: 4}]")
    report = capacity("--pools", tmp_path / "pools.yaml", "--server", "http://127.0.0.1:1")
    assert report["videos_per_hour"] == pytest.approx(4 * 3600 / 20, rel=0.01)
    assert report["latencies"][0]["latency_seconds"]["p50"] == pytest.approx(20, rel=0.02)


def plan_for_40_seconds(*command, monkeypatch, folder):
    """Return what a command says, and the config that it writes to its last option."""
    take_100_seconds_to_sample(monkeypatch)
    monkeypatch.setattr(generated_config, "find_gpus", lambda: [H100] * 4)
    asked = ["--model", write_model("wan-2.1", folder / "wan"), "--request", "size=32x32", "--request", "num_frames=1"]
    said = " ".join(aiprod(*command, folder / "made.yaml", *asked, "--slo", "p50=40s").output.split())
    # Two ranks divide the two heads, and two such pairs the passes of guidance.
    assert mentions(said, "4 ranks each ... p50=40s holds up to ... 144 videos an hour ... p50 100 s")
    return said, *read_config(folder / "made.yaml")


def test_a_latency_goal_writes_a_config_with_one_group_for_all_stages(monkeypatch, tmp_path):
    said, config, _ = plan_for_40_seconds("capacity", "--gpus", "H100:4", "-o", monkeypatch=monkeypatch, folder=tmp_path)
    (process,) = config.content["applications"][0]["deployments"]
    assert "shared processes, with groups of ranks" in said and len(process["placement_group_bundles"]) == 4


def test_a_latency_goal_with_pools_gives_the_denoiser_a_group_of_ranks(waited, monkeypatch, tmp_path):
    _, config, families = plan_for_40_seconds("serve", "--pools", "--save", monkeypatch=monkeypatch, folder=tmp_path)
    (denoiser,) = [each for each in config.content["applications"][0]["deployments"] if each["name"] == "denoiser"]
    assert (len(denoiser["placement_group_bundles"]), denoiser["user_config"]["min_ranks"]) == (4, 1)
    assert {"text_encoder", "vae_decoder"} < {each.stage for each in find_placed_stages(config, families)}


@pytest.mark.slow
def test_fit_says_when_a_model_s_default_acceleration_leaves_nothing_out():
    small = ("--size", "32x32", "--frames", 1, "--steps", 1)
    ended = aiprod("fit", "miniature/ti2vid_one_stage", *small, "--arg", "acceleration=regular")
    assert mentions(" ".join(ended.stderr.split()), "changes nothing ... aiprod calibrate")


def test_a_goal_that_the_gpus_miss_ends_with_1_after_the_figures():
    ended = aiprod("capacity", "--gpus", "H100", *ASKED, "--slo", "p95=1ms", "--json")
    assert (ended.exit_code, json.loads(ended.stdout)["holds"]) == (1, False)
    assert mentions(" ".join(ended.stderr.split()), "p95=0.001s does not hold ... more time")


@pytest.mark.slow
def test_a_file_of_times_replaces_the_computed_seconds(tmp_path):
    (tmp_path / "times.yaml").write_text("{source: a test, stages: {miniature: {denoiser: {seconds_per_call: 60}}}}")
    report = capacity("--model", "miniature", "--gpus", "L4:2", *ASKED, "--times", tmp_path / "times.yaml")
    assert report["videos_per_hour"] == pytest.approx(120, rel=0.01)
    assert report["latencies"][0]["latency_seconds"]["p50"] == pytest.approx(60, rel=0.01)


@pytest.mark.parametrize(
    ("words", "said"),
    [
        ("capacity --model miniature", "--model ... --gpus"),
        ("capacity --gpus H100 --slo soon", "soon ... p95=60s"),
        ("serve --slo p95=5s", "--slo ... --model"),
        ("capacity --gpus H100 --request steps", "FIELD=VALUE"),
        ("capacity --gpus H100 --request size=large", "size"),
        ("capacity --gpus H100 --request seed=1 --traffic t.yaml", "--request ... --traffic"),
        ("capacity --gpus H100 --model miniature --model miniature", "miniature ... twice"),
        ("serve --pools", "--pools ... --model"),
        ("serve miniature --request size=large", "size"),
    ],
)
def test_options_that_cannot_be_planned_for_are_refused(words, said, waited):
    ended = aiprod(*words.split())
    assert ended.exit_code == 2 and mentions(ended.stderr, said)
