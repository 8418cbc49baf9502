"""Every code block of the manual is run, or checked as far as this machine can.

python, and `aiprod` and `curl` where a page is in RUN    run here, in the page's order
other commands of `aiprod`                                parsed by the real command line; ONLY_PARSED says why
make, python, pip                                         their targets, modules, options and extras exist
programs in FOREIGN                                       valid shell, and the repository has the files that they name
yaml, json                                                test_configs.py
nginx, html                                               tests/ci/playground/test_behind_nginx.py
"""

import json
import re
import shutil
import subprocess
import tomllib
from contextlib import contextmanager
from importlib.util import find_spec
from pathlib import Path

import pytest
import torch
import typer
from typer.testing import CliRunner

from aiprod_cli.main import app
from aiprod_components.architectures import make_family
from aiprod_components.catalogue import CATALOGUE
from aiprod_components.media.encode import encode_chunks, encode_sound, encode_still
from aiprod_components.tensors import Waveform
from deployments.service.reading.request_reader import RequestReader
from testbed.servers.api import READER, make_api
from tests.support.docs.pages import BLOCKS, PAGES, ROOT, blocks, commands
from tests.support.graph import Graph
from tests.support.hub import running_hub
from tests.support.nobody import NOBODY
from tests.support.served import serving
from tests.support.training.awkward import moving, write

SERVER = "http://127.0.0.1:8000"  # of the pages
WITH_MINIATURE = ("README", "videos", "client", "operations", "operator", "usage", "streams", "links", "security", "telemetry", "webhooks")
RUN = (*WITH_MINIATURE, "ltx2", "models", "training", "capacity", "judging")
# A page, or the words of a command -> what it would need.
ONLY_PARSED = {
    "installing": "Docker",
    "kubernetes": "a cluster with KubeRay; tests/cluster runs these commands on an API server",
    "kubernetes-changes": "a cluster with KubeRay; tests/kuberay makes these changes",
    "restoring": "a cluster and its stores; tests/ci/k8s runs the commands for PostgreSQL",
    "hosts": "several hosts; tests/cluster runs these commands in network namespaces",
    "batches": "a dispatcher; tests/quick/batches runs this page with one",
    "fitting": "published weights; tests/ci/capacity/test_fit.py runs `fit`, and tests/cuda serves with these options",
    "acceleration": "published weights; test_skipped_passes.py of tests/ci/stages runs `calibrate`",
    "minimax-h3": "published weights; tests/ci/modular and tests/slow/modular serve, fit and lay out a tiny one",
    "joyai-echo": "published weights; tests/ci/modular and tests/slow/modular serve, fit and lay out a tiny one",
    "controls": "RAFT's published weights",
    "own-model": "an hour or more; tests/ci/training/test_new_model.py takes a few steps of each part",
    "training-cards": "mT5 of the Hub; tests/ci/training/test_card_plans.py makes these plans",
    "aiprod serve": "a cluster of its own, which tests/ci/client/test_server.py starts",
    "aiprod k8s": "a cluster with KubeRay",
    "aiprod keys create monitoring --scope metrics --config": "a pod",
    "aiprod tenants erase": "a tenant with data; tests/quick/operating/test_erasure.py erases one",
    "aiprod data caption": "a model of the Hub",
    "aiprod publish": "an account of the Hub",
    "aiprod train clips/ --trigger zorb --workers": "eight GPUs; tests/ci/training/test_workers.py trains with CPU workers",
    "aiprod train examples/training/curriculum.yaml": "clips for five phases, and the full-size model",
    "aiprod doctor --gpu": "a GPU",
    "aiprod fit wan2.2-5b --card aiprod-gpu-report.json": "a GPU's report; tests/ci/capacity/test_measured_cards.py writes one",
    "aiprod capacity --model wan2.2-5b --gpus aiprod-gpu-report.json": "the same",
    "aiprod capacity calibrate": "a server or a load test with many finished videos",
}
FOREIGN = (
    *("aws", "cd", "cp", "createdb", "curl", "docker", "export", "git", "grpcurl", "helm", "hf", "install", "kind", "kubectl"),
    *("base64", "cat", "openssl", "pg_dump", "pg_restore", "python3", "ray", "rsync", "serve", "sh", "systemctl", "useradd"),
)
TINY = {"wan2.2-5b": "wan-2.2-5b", "wan2.2-t2v": "wan-2.2-a14b", "flux.1-schnell": "flux-schnell"}  # in the place of published models
OWN_FILE = re.compile(r"(?:/app/)?((?:examples|k8s|compose|docs|aiprod_components)/[\w./-]+)")
CLI = typer.main.get_command(app)
COMMANDS = [(block.page, words) for block in blocks("sh") for words in commands(block.code)]


def each(*programs):
    found = [(page, words) for page, words in COMMANDS if words[0].removeprefix(".venv/bin/") in programs]
    return pytest.mark.parametrize("words", [pytest.param(words, id=f"{page}: {' '.join(words[:3])}") for page, words in found])


def is_only_parsed(page, words):
    return page in ONLY_PARSED or " ".join(words).startswith(tuple(start for start in ONLY_PARSED if " " in start))


def test_no_block_is_left_out():
    assert {block.language for block in BLOCKS} == {"sh", "python", "yaml", "json", "nginx", "html", "text"}  # text: diagrams and output
    assert [block.page for block in blocks("text") if re.search(r"^(aiprod|make|python) ", block.code, re.MULTILINE)] == []
    assert {block.page for block in blocks("python")} <= {
        *WITH_MINIATURE,
        "python-api",
        "grpc",
        "batches",
    }  # tests/quick/api/grpc and tests/quick/batches run these
    assert {words[0].removeprefix(".venv/bin/") for _, words in COMMANDS} <= {"aiprod", "make", "python", "pip", *FOREIGN}
    assert [words for page, words in COMMANDS if words[0] == "aiprod" and page not in RUN and not is_only_parsed(page, words)] == []


def test_shell_blocks_are_valid_and_name_only_files_that_exist():
    for block in blocks("sh"):
        subprocess.run(["sh", "-n"], input=block.code, text=True, check=True)
    named = {found[1] for _, words in COMMANDS for word in words if (found := OWN_FILE.fullmatch(word))}
    assert len(named) > 10 and {path for path in named if not (ROOT / path).exists()} == set()


def parse(words):
    """Parse a command as `aiprod` does, without running it."""
    command, rest = CLI, words[1:]
    while rest and rest[0] in getattr(command, "commands", {}):
        command, rest = command.commands[rest[0]], rest[1:]
    assert not hasattr(command, "commands") or rest[0].startswith("-"), f"no such command: {words}"
    command.make_context(words[0], rest)


@each("aiprod")
def test_the_command_line_parses(words):
    parse(words)


@pytest.mark.parametrize("wrong", ["aiprod generate ball --colour red", "aiprod jobs polish last", "aiprod jobs extend last ball"])
def test_a_wrong_command_is_not_parsed(wrong):
    with pytest.raises(Exception, match=r"(?i)no such|seconds"):
        parse(wrong.split())


def test_commands_in_running_text_have_only_options_that_exist():
    mentioned = [text.split() for page in PAGES.values() for text in re.findall(r"(?<!`)`(aiprod [^`\n]+)`", page)]
    for _, *rest in mentioned:
        command = CLI
        while rest and hasattr(command, "commands") and not rest[0].startswith("-"):
            command = command.commands[rest.pop(0)]
        assert {word for word in rest if word.startswith("-")} <= {name for option in command.params for name in option.opts}, rest
    assert len(mentioned) > 30


@each("make")
def test_the_makefile_has_the_target(words):
    assert re.search(rf"^{words[1]}:", (ROOT / "Makefile").read_text(), re.MULTILINE)


@each("python")
def test_the_module_exists_and_has_the_options(words):
    module = find_spec(words[2])
    if module.submodule_search_locations:
        module = find_spec(f"{module.name}.__main__")
    source = Path(module.origin).read_text()
    assert (
        words[1] == "-m" and [word for word in words if word.startswith("--") and not re.search(rf'"{word}"|\b{word[2:]}=', source)] == []
    )


@each("pip")
def test_the_project_has_the_extras(words):
    project = tomllib.loads((ROOT / ("client" if "/client" in words[-1] else "") / "pyproject.toml").read_text())["project"]
    assert set(re.findall(r"\[(\w+)\]", words[-1])) <= project["optional-dependencies"].keys()


@pytest.fixture
def run_page(tmp_path, monkeypatch):
    """Runs a page in an empty folder. `more` has further arguments for the commands that begin so."""
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("AIPROD_DATA", str(tmp_path / "data"))
    monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path / "cache"))
    (tmp_path / "examples").symlink_to(ROOT / "examples")

    def run(page, server=NOBODY, more=()):
        monkeypatch.setenv("AIPROD_SERVER", server)
        for block in (block for block in BLOCKS if block.page == page):
            code = block.code.replace(SERVER, server)
            if block.language == "python":
                exec(code, {})
            for words in commands(code) if block.language == "sh" else ():
                if words[0] == "aiprod" and not is_only_parsed(page, words):
                    result = CliRunner().invoke(app, [*words[1:], *dict(more).get(words[1], ())])
                    assert result.exit_code == 0, f"{words}\n{result.output}"
                    assert server == NOBODY or "running in this process" not in result.output
                elif words[0] == "curl" and any(word.startswith(server) for word in words):
                    if shutil.which("curl") is None:
                        pytest.skip("curl is not installed")
                    subprocess.run(words, check=True, capture_output=True)
                if "-o" in words and words[0] == "aiprod" and not is_only_parsed(page, words):
                    assert (tmp_path / words[words.index("-o") + 1]).exists()

    return run


def blank(request):
    """Stand in for a model: a black and silent file of the kind and length that is asked for."""
    video = request.video
    sound = Waveform(torch.zeros(1, 2, round(video.num_frames / video.frame_rate * 48_000)), 48_000)
    if not request.has_pictures:
        return {"video": ("audio/wav", encode_sound(sound, container="wav"))}
    pixels = torch.zeros(1, video.num_frames, min(video.height, 128), min(video.width, 128), 3, dtype=torch.uint8)
    if video.num_frames == 1:
        return {"video": ("image/png", encode_still(pixels[0, 0], format="png"))}
    return {"video": ("video/mp4", encode_chunks([pixels], frame_rate=video.frame_rate, sound=sound))}


@contextmanager
def planning_server(folder, reader=READER):
    """The real API, which checks and plans each request, with `blank` in place of the stages."""
    with serving(make_api(folder / "server", reader), draw=blank) as server:
        server.api.key("acme")  # the tenant of the pages
        yield server.url


@pytest.mark.parametrize("page", WITH_MINIATURE)
def test_a_page_runs_against_the_api_with_stand_in_stages(page, run_page, tmp_path):
    with planning_server(tmp_path) as url:
        run_page(page, url)


def test_the_page_on_the_python_api_runs_with_the_miniature_and_a_tiny_wan(run_page, tmp_path, monkeypatch):
    from tests.support.tiny_models import write_model

    with running_hub(tmp_path / "hub", monkeypatch) as hub:
        hub.publish(CATALOGUE["wan2.2-5b"].repository, write_model(TINY["wan2.2-5b"], tmp_path / "wan"))
        run_page("python-api")
    assert {file.name for file in tmp_path.glob("*.mp4")} == {"ball-3.mp4", "ball-7.mp4", "fox.mp4"}


@pytest.mark.slow
@pytest.mark.parametrize("page", ["README", "videos", "client"])
def test_a_page_runs_on_ray_serve_with_the_miniature(page, run_page, graph: Graph):
    run_page(page, graph.url)


@pytest.mark.slow
def test_requests_for_large_models_run_against_the_api_with_tiny_folders_and_stand_in_stages(run_page, tmp_path):
    from testbed.models.tiny_ltx2 import make_lora
    from tests.support.diffusers.loras import write_lora
    from tests.support.tiny_models import make_folder, write_model

    ltx2 = make_folder(tmp_path / "ltx2", "2.3")
    (ltx2 / "loras").mkdir()
    make_lora(ltx2 / "loras/distilled.safetensors", ltx2)
    folders = {"ltx2.3": ltx2} | {name: write_model(tiny, tmp_path / name) for name, tiny in TINY.items()}
    for noise in ("high", "low"):
        write_lora(folders["wan2.2-t2v"] / f"loras/{noise}_noise_model.safetensors", make_family("it", weights=str(folders["wan2.2-t2v"])))
    reader = RequestReader({name: make_family(name, weights=str(folder)) for name, folder in folders.items()})
    with planning_server(tmp_path, reader) as url:
        run_page("ltx2", url)
        run_page("models", url)


@pytest.mark.slow
def test_the_page_on_training_runs_with_a_few_steps(run_page, tmp_path):
    write(tmp_path / "film.mp4", moving(33), heard=False)
    (tmp_path / "clips").mkdir()
    (tmp_path / "clips/film-0001.txt").write_text("a zorb moves right")  # in place of `aiprod data caption`
    run_page("training", more={"train": ["steps=4", "samples.count=0"]})


@pytest.mark.slow
def test_the_page_on_capacity_runs_with_a_tiny_wan_on_a_stand_in_hub(run_page, tmp_path, monkeypatch):
    from tests.support.tiny_models import write_model

    for config in write_model("wan-2.2-a14b-i2v", tmp_path / "wan").glob("transformer*/config.json"):
        config.write_text(json.dumps(json.loads(config.read_text()) | {"rope_max_seq_len": 1024}))  # as published, for the default size
    with running_hub(tmp_path / "hub", monkeypatch) as hub:
        hub.publish(CATALOGUE["wan2.2-i2v"].repository, tmp_path / "wan")
        run_page("capacity")


@pytest.mark.slow
def test_the_page_on_judging_runs(run_page, tmp_path):
    for number in range(6):
        write(tmp_path / ("before", "after")[number % 2] / f"{number}.mp4", moving(33, colour=200 - 20 * number), heard=False)
    run_page("judging")
