"""the command line, from arguments to files, messages and exit codes"""

import json
import re
import subprocess
import sys
import threading
from pathlib import Path
from typing import Any

import av
import pytest
import torch
from PIL import Image, ImageSequence

from aiprod.cli.videos.outputs import write_output
from aiprod_components.architectures import make_family
from aiprod_components.media.output.encode import encode_mp4
from aiprod_components.pipelines import pipelines_of
from aiprod_components.tensors import Frames
from deployments.version import find_version
from testbed.servers.api import VIDEO
from tests.support.bodies import footage, picture
from tests.support.commands import refused, run
from tests.support.nobody import NOBODY
from tests.support.scripted import event, json_answer, problem, stream
from tests.support.served import Server
from tests.support.wording import mentions

CREATE = "POST /v1/videos"
TINY = ["--frames", "5", "--size", "64x64", "--steps", "2", "--seed", "7"]


def test_a_plan_is_a_table() -> None:
    result = run("plan", "a red ball")
    assert result.exit_code == 0
    title, header, *rows, cost = result.stdout.splitlines()
    assert title.strip() == "miniature/ti2vid_two_stages"
    assert header.split() == ["step", "stage", "inputs", "network", "calls", "tokens", "bytes"]
    assert [row.split()[:2] for row in rows] == [
        ["prompt", "text_encoder"],
        ["draft", "denoiser"],
        ["doubled", "upsampler"],
        ["refined", "refiner"],
        ["sound", "audio_decoder"],
        ["video", "vae_decoder"],
    ]
    assert re.fullmatch(r"cost: \d+\.\d{3}, as quotas count it", cost)


def test_a_plan_is_data() -> None:
    result = run("plan", "a red ball", "--json", "--steps", "9", "--guidance-scale", "1", "--model", "miniature/ti2vid_one_stage")
    described = json.loads(result.stdout)
    assert described["pipeline"] == "ti2vid_one_stage"
    assert [step["work"]["network_calls"] for step in described["steps"]] == [1, 9, 1, 1]


@pytest.mark.parametrize("given", [("--guidance-interval", "0.5", "1"), ("--set", "guidance_interval=[0.5,1]")], ids=["option", "set"])
def test_an_interval_of_guidance_is_two_numbers(given: tuple[str, ...]) -> None:
    steps = json.loads(run("plan", "a red ball", "--json", *given).stdout)["steps"]
    assert steps[1]["arguments"]["sampling"]["guidance"]["interval"] == [0.5, 1]


def test_a_plan_has_the_size_and_length_that_is_made() -> None:
    described = json.loads(run("plan", "a red ball", "--json", "--size", "130x130", "--output-format", "jpg").stdout)
    assert (described["size"], described["num_frames"], described["seconds"]) == ("128x128", 1, "0.0625")


@pytest.mark.parametrize("family", ["aiprod", "ltx2"])
def test_a_plan_of_a_family_without_weights_needs_none(family: str) -> None:
    assert json.loads(run("plan", "a red ball", "--json", "--model", family).stdout)["family"] == family


def test_an_image_adds_its_steps(tmp_path: Path) -> None:
    (tmp_path / "red.png").write_bytes(picture())
    described = json.loads(run("plan", "a red ball", "--json", "--image", str(tmp_path / "red.png")).stdout)
    assert [step["stage"] for step in described["steps"]].count("vae_encoder") == 2


@pytest.mark.parametrize(
    ("arguments", "message"),
    [
        (["--set", "strict=true", "--frames", "30"], "--frames ... got 30 ... nearest is 29"),
        (["--size", "9" * 5000 + "x64"], f"size: ... WIDTHxHEIGHT ... got '{'9' * 76}..."),
        (["--steps", "1000"], "--steps ... 1 to 100 ... got 1000"),
        (["--pipeline", "magic"], f"pipeline 'magic' ... {', '.join(pipelines_of(make_family('miniature')))}"),
        (
            ["--pipeline", "retake"],
            "from_seconds, to_seconds ... --reference-video ... --set from_seconds=VALUE",
        ),
        (["--set", "stpes=4"], "stpes ... `aiprod models --json`"),
        (
            ["--model", "sora"],
            "'sora' ... miniature, aiprod, ltx2 ... `aiprod models`",
        ),
        (["--image", "no.png"], "image no.png ... No such file"),
        (["--image", "pyproject.toml"], "--image ... not an image ... PNG"),
        (["--keyframe", "middle.png"], "keyframe ... FRAME=FILE ... got 'middle.png'"),
        (["--keyframe", "9" * 5000 + "=a.png"], f"keyframe ... FRAME=FILE ... got '{'9' * 5000}=a.png'"),
        (["--keyframe", "16=no.png"], "keyframe no.png ... No such file"),
        (["--track", "0:30"], "track ... FRAME:X,Y ... got '0:30'"),
        (["--track", "0:30,200"], "--track.0 ... y must be 0 to 128, got 200"),
        (["--lora", "canny=much"], "lora ... NAME=SCALE ... got 'canny=much'"),
        (["--lora", "canny", "--lora", "canny=0.5"], "--lora gives canny twice; give it once"),
        (["--set", "prompt=a cube"], "--set prompt ... --help"),
        (["--set", "sampler"], "--set ... FIELD=VALUE ... got 'sampler'"),
        (["--image-strength", "0.5"], "--image-strength needs an image; send --image too"),
        (["--output-format", "png", "--frames", "10"], "png ... got --frames 10 ... .mp4"),
    ],
)
def test_bad_input_is_one_line_that_names_the_way_out(arguments: list[str], message: str) -> None:
    assert mentions(refused(run("plan", "a red ball", *arguments), code=2), message)


def test_what_the_command_line_itself_forbids_is_bad_input_too() -> None:
    result = run("plan", "a red ball", "--frames", "many")
    assert result.exit_code == 2
    assert "Invalid value for '--frames'" in result.stderr


def test_doctor_names_a_separate_client_of_another_version(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    installed = tmp_path / "aiprod_client-0.1.0.dist-info"
    installed.mkdir()
    (installed / "METADATA").write_text("Name: aiprod-client\nVersion: 0.1.0\n")
    monkeypatch.syspath_prepend(tmp_path)
    assert "0.1.0" in json.loads(run("doctor", "--json").stdout)["mismatches"]["aiprod-client"]


def test_doctor_says_what_is_there() -> None:
    report = json.loads(run("doctor", "--json").stdout)
    assert report["versions"]["aiprod"] == find_version()
    assert report["versions"]["torch"]
    assert report["libx264"] is True
    assert report["decoder_error"] is None
    assert report["device"]
    assert report["attention"]
    assert set(report["weights"]["miniature"]) == set(make_family("miniature").components)
    assert report["weights"]["aiprod"] == {}


def test_doctor_is_a_table() -> None:
    lines = [line.split() for line in run("doctor").stdout.splitlines()]
    assert ["libx264", "available"] in lines
    assert {"python", "torch", "ray", "device", "attention", "threads"} <= {line[0] for line in lines}
    assert [line[0] for line in lines[:7]] == ["device", "memory", "disk", "disk", "server", "extras", "real"]
    assert lines[4][1:4] == ["none", "at", f"{NOBODY};"]


def test_doctor_finds_a_running_server(server: Server) -> None:
    assert f"ready at {server.url}" in run("doctor", server=server.url).stdout


def test_a_server_that_is_slow_to_say_that_it_is_ready_makes_the_video(server: Server, tmp_path: Path, monkeypatch) -> None:
    monkeypatch.setattr("aiprod.cli.videos.backend_choice.PROBE_SECONDS", 0.1)
    done = threading.Event()
    server.answers["GET /readyz"] = lambda received: done.wait(60) and json_answer({})
    result = run("generate", "a red ball", "-o", str(tmp_path / "out.mp4"), server=server.url)
    done.set()
    assert result.exit_code == 0 and "waiting for it" in result.stderr and len(server.bodies(CREATE)) == 1


def test_without_a_server_the_video_is_made_here_and_the_same_seed_gives_the_same_frames(tmp_path: Path) -> None:
    path = tmp_path / "out.mp4"
    results = [run("generate", "a red ball", "-o", str(path), "--json", *more, *TINY) for more in ([], ["--local"])]
    for result in results:
        assert result.exit_code == 0, result.output
        assert result.stderr.startswith("running in this process\n")
        assert "video: step 2 of 6, draft (denoiser)\n" in result.stderr and "seed 7" in result.stderr
    first, second = (json.loads(result.stdout) for result in results)
    assert (first["frames_sha256"], first["server"]) == (second["frames_sha256"], None)
    stages = ["text_encoder", "denoiser", "upsampler", "refiner", "audio_decoder", "vae_decoder"]
    assert [time["stage"] for time in first["timings"]] == stages
    with av.open(path) as container:
        frames = [frame.to_ndarray(format="rgb24") for frame in container.decode(container.streams.video[0])]
    assert [frame.shape for frame in frames] == [(64, 64, 3)] * 5


def test_an_image_is_made_here_too(tmp_path: Path) -> None:
    result = run("generate", "a red ball", "-o", str(tmp_path / "still.png"), "--size", "64x64", "--steps", "2", "--local")
    assert result.exit_code == 0, result.output
    with Image.open(tmp_path / "still.png") as image:
        assert (image.format, image.size) == ("PNG", (64, 64))


def test_the_file_s_name_says_the_format_and_that_an_image_has_one_frame(server: Server, tmp_path: Path) -> None:
    formats = {"a.png": "png", "a.webp": "webp", "a.jpg": "jpeg", "a.JPEG": "jpeg", "a.wav": "wav", "a.mp4": "mp4"}
    for name in formats:
        run("generate", "a red ball", "-o", str(tmp_path / name), server=server.url)
    asked = [(body["output_format"], body.get("num_frames")) for body in server.bodies(CREATE)]
    assert asked == [(kind, 1 if kind in ("png", "webp", "jpeg") else None) for kind in formats.values()]


def test_a_server_that_answers_is_asked(server: Server, tmp_path: Path) -> None:
    path = tmp_path / "out.mp4"
    result = run("generate", "a red ball", "-o", str(path), "--json", *TINY, server=server.url)
    assert result.exit_code == 0, result.output
    assert path.read_bytes() == VIDEO
    facts = json.loads(result.stdout)
    assert (facts["server"], facts["id"][:6], facts["seed"], "data" in facts) == (server.url, "video_", 7, False)
    first, *lines = result.stderr.splitlines()
    assert first == f"asking {server.url}"
    assert re.fullmatch(r"video_\w+: completed", next(line for line in lines if "completed" in line))
    assert ["video", "vae_decoder"] in [line.split()[:2] for line in lines]
    asked = {"prompt": "a red ball", "num_frames": 5, "size": "64x64", "num_inference_steps": 2, "seed": 7, "output_format": "mp4"}
    assert server.bodies(CREATE) == [asked]


@pytest.mark.parametrize("where", [[], ["--local"]])
def test_a_warning_is_said_once_and_before_the_work(where, server, tmp_path):
    result = run("generate", "a cat", "-o", str(tmp_path / "out.mp4"), *where, *TINY, server=server.url)
    assert result.exit_code == 0
    assert [at for at, line in enumerate(result.stderr.splitlines()) if "did not understand: cat" in line] == [1]


def failed(code: str, message: str) -> dict[str, Any]:
    job = {"id": "video_1", "status": "failed", "error": {"code": code, "message": message}}
    return {CREATE: json_answer(job), "GET /v1/videos/video_1/events": stream(event("video", job))}


KEY_HINT = "send it as: Authorization: Bearer ap_…"
FAILURES: dict[str, tuple[dict[str, Any], int, str]] = {
    "refused": ({CREATE: problem(400, "num_frames must be 29", code="invalid_request")}, 2, "--frames must be 29"),
    "busy": ({CREATE: problem(429, "all stages are busy", code="queue_full", headers={"retry-after": "600"})}, 1, "all stages are busy"),
    "without a key": (
        {CREATE: problem(401, f"an API key is required; {KEY_HINT}", code="invalid_api_key", subcode="key_missing", hint=KEY_HINT)},
        1,
        "an API key is required; set AIPROD_API_KEY to one, which `aiprod keys create TENANT` makes",
    ),
    "a fault, which the log knows by the request": (
        {CREATE: problem(500, "the server failed", code="internal", headers={"x-request-id": "it", "x-should-retry": "false"})},
        1,
        "the server failed (request it)",
    ),
    "failed": (failed("worker_lost", "the worker was lost"), 1, "the worker was lost"),
    "failed for what was asked": (failed("not_finite", "less guidance"), 2, "less guidance"),
}


@pytest.mark.parametrize("case", FAILURES)
def test_a_failure_is_one_line_and_bad_input_has_a_code_of_its_own(case: str, server: Server, tmp_path: Path) -> None:
    server.answers, code, said = FAILURES[case]
    # Even what is no number is the server's to refuse.
    result = run("generate", "a red ball", "-o", str(tmp_path / "out.mp4"), "--server", server.url, "--guidance-scale", "nan")
    assert refused(result, code=code) == said.format(server.url)
    assert not (tmp_path / "out.mp4").exists()


@pytest.mark.parametrize(
    ("name", "said"),
    [
        ("missing/out.mp4", "folder {}/missing ... make it"),
        ("", "{} is a folder"),
        ("ball.avi", "{}/ball.avi ... .mp4 ... --output-format"),
    ],
)
def test_an_output_that_cannot_be_written_is_found_before_the_work(name: str, said: str, tmp_path: Path) -> None:
    assert mentions(refused(run("generate", "a red ball", "-o", str(tmp_path / name)), code=2), said.format(tmp_path))


def test_a_gif_lasts_as_long_as_the_video(tmp_path: Path) -> None:
    write_output(footage(num_frames=9), tmp_path / "ball.gif")
    with Image.open(tmp_path / "ball.gif") as image:
        assert (image.format, image.size, image.info["loop"]) == ("GIF", (64, 64), 0)
        assert sum(frame.info["duration"] for frame in ImageSequence.Iterator(image)) == 560  # 0.5625 s, in hundredths


@pytest.mark.parametrize("fps", [50, 60, 120])
def test_a_fast_gif_drops_frames_since_browsers_slow_down_short_ones(fps: int, tmp_path: Path) -> None:
    pixels = torch.arange(0, 231, 7, dtype=torch.uint8).view(1, 33, 1, 1, 1).repeat(1, 1, 32, 32, 3)
    write_output(encode_mp4(Frames(pixels, fps)), tmp_path / "ball.gif")
    with Image.open(tmp_path / "ball.gif") as image:
        durations = [frame.info["duration"] for frame in ImageSequence.Iterator(image)]
    assert min(durations) >= 20 and abs(sum(durations) - 33_000 / fps) <= 10


def test_without_an_output_the_file_is_named_by_the_prompt(server: Server, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    for _ in range(2):
        result = run("generate", "A big, red ball: bounces/../high", server=server.url)
        assert result.exit_code == 0, result.output
    assert "a-big-red-ball-bounces-high-2.mp4: 640,000 bytes" in result.stderr
    assert all(run("generate", prompt, server=server.url).exit_code == 0 for prompt in ("…", "ลูกบอลสีแดง"))
    assert {path.name for path in tmp_path.iterdir()} == {
        f"{name}.mp4" for name in ("a-big-red-ball-bounces-high", "a-big-red-ball-bounces-high-2", "video", "ลูกบอลสีแดง")
    }


def test_a_length_may_be_given_in_seconds(server: Server, tmp_path: Path) -> None:
    for option in (["--seconds", "1.5"], ["--set", "seconds=1.5"]):
        assert run("generate", "a red ball", "-o", str(tmp_path / "x.mp4"), *option, server=server.url).exit_code == 0
    assert [body["seconds"] for body in server.bodies(CREATE)] == [1.5, 1.5]
    twice = run("plan", "a red ball", "--seconds", "1", "--set", "seconds=2")
    assert refused(twice, code=2) == "--set gives seconds twice; give it once"


def test_the_module_is_the_command_and_prints_the_version() -> None:
    module = subprocess.run([sys.executable, "-m", "aiprod.cli.main", "--version"], capture_output=True, text=True, check=True)
    assert module.stdout == f"aiprod {find_version()}\n"


HEAVY = {"torch", "ray", "transformers"}


@pytest.mark.parametrize(
    ("modules", "heavy"),
    [
        ("aiprod, aiprod.cli.videos.generate, aiprod.cli.serving.serve", HEAVY | {"sqlalchemy", "grpc", "openai"}),
        ("aiprod.cli.videos.inprocess, deployments.storage.admin", HEAVY),
    ],
    ids=["asking a server", "planning and writing a row"],
)
def test_what_needs_no_heavy_package_loads_none(modules: str, heavy: set[str]) -> None:
    """They take seconds to import."""
    script = f"import sys, {modules}; print(*{heavy} & set(sys.modules))"
    assert subprocess.run([sys.executable, "-c", script], capture_output=True, text=True, check=True).stdout == "\n"


def test_a_server_is_asked_with_its_own_weights_only(tmp_path: Path) -> None:
    arguments = ("generate", "a red ball", "-o", str(tmp_path / "out.mp4"), "--server", NOBODY)
    assert refused(run(*arguments, "--local"), code=2) == "--server excludes --local; leave one out"
    assert refused(run(*arguments, "--weights", str(tmp_path)), code=2) == "--server excludes --weights; leave one out"


def test_named_weights_are_not_asked_of_a_server(server: Server, tmp_path: Path) -> None:
    arguments = ["generate", "a red ball", "-o", str(tmp_path / "out.mp4"), "--weights", str(tmp_path)]
    result = run(*arguments, server=server.url)
    assert refused(result, code=1).startswith(f"{tmp_path / 'text_encoder.safetensors'} does not exist")


def test_a_family_without_weights_says_how_to_name_them(tmp_path: Path) -> None:
    result = run("generate", "a red ball", "-o", str(tmp_path / "out.mp4"), "--model", "aiprod")
    assert refused(result, code=1).startswith("family aiprod ships no weights")


def test_serve_refuses_a_config_that_is_not_there() -> None:
    assert "no_config.yaml" in refused(run("serve", "--config", "no_config.yaml"), code=2)


def test_models_are_the_server_s_if_one_answers(server: Server) -> None:
    result = run("models", "--json", server=server.url)
    facts = json.loads(result.stdout)
    assert (facts["server"], [model["id"] for model in facts["data"]]) == (server.url, ["miniature"])
    downloads = {model["name"]: model["download"] for model in facts["catalogue"]}
    assert downloads["wan2.2-t2v"] == {"least_gb": 126, "most_gb": 126, "estimated": False}
    assert downloads["mochi"]["estimated"]


def test_models_are_those_of_this_process_otherwise() -> None:
    result = run("models")
    assert result.stderr == "in this process\n" and "Wan-AI/Wan2.2-TI2V-5B-Diffusers" in result.stdout
    _, row, *_ = result.stdout.splitlines()
    assert row.split()[0] == "miniature"
    assert "ti2vid_two_stages" in row and "128x128" in row
    assert ["miniature", "patterns_refiner", "refiner"] in [line.split() for line in result.stdout.splitlines()]


@pytest.mark.parametrize("code", [0, 2])
def test_a_recipe_of_the_miniature_gets_its_arguments_as_they_are(monkeypatch: pytest.MonkeyPatch, code: int, tmp_path: Path) -> None:
    ran: list[list[str]] = []

    def note(command: list[str], *, check: bool) -> subprocess.CompletedProcess[str]:
        ran.append(command)
        return subprocess.CompletedProcess(command, code)

    monkeypatch.setattr(subprocess, "run", note)
    recipe = tmp_path / "recipe.yaml"
    recipe.write_text("component: vae\n")
    arguments = [str(recipe), "--folder", "runs/mine", "schedule.steps=100"]
    assert run("train", *arguments).exit_code == code
    assert ran == [[sys.executable, "-P", "-m", "aiprod.training.miniature", *arguments]]
