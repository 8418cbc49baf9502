"""What holds for every command: help, results on stdout, `--json` and `--quiet`."""

import json
import re
import shlex

import pytest
import typer

from aiprod.cli.exits import quietly
from aiprod.cli.main import app
from aiprod.cli.training.data import TerminalWatcher
from testbed.servers.api import VIDEO
from tests.support.bodies import footage
from tests.support.commands import refused, run
from tests.support.fresh import run_fresh


def walk(command, words=()):
    yield " ".join(words), command
    for name, inner in getattr(command, "commands", {}).items():
        yield from walk(inner, (*words, name))


ALL = dict(walk(typer.main.get_command(app)))
COMMANDS = {name: each for name, each in ALL.items() if getattr(each, "invoke_without_command", True)}
STREAMING = {"serve", "jobs play", "k8s logs", "k8s supervise"}
A_VIDEO = "generate 'a red ball'"
A_KEY = "keys create ann"
CLIPS = "data split film.mp4"
# A command -> the one that must come before it, and what its stdout has.
RESULTS = {
    A_VIDEO: ("", r"\Aa-red-ball.mp4\n\Z"),
    "plan 'a red ball'": ("", "cost: "),
    "models": ("", "wan2.2-5b"),
    "pull miniature": ("", r"weights\n\Z"),
    "jobs create 'a red ball'": ("", r"\Avideo_\w+\n\Z"),
    "jobs remix last 'a blue ball'": (A_VIDEO, r"\Avideo_\w+\n\Z"),
    "jobs list": (A_VIDEO, "a red ball"),
    "jobs show last": (A_VIDEO, "a red ball"),
    "jobs watch last": (A_VIDEO, "completed"),
    "jobs link last": (A_VIDEO, r"\Ahttp\S+\n\Z"),
    "jobs download last": (A_VIDEO, r"\Aa-red-ball-\d.mp4\n\Z"),
    "jobs delete last": (A_VIDEO, "deleted"),
    "operator status": ("", "starts jobs\njobs"),
    "operator resume": ("", "starts jobs\njobs"),
    "keys create ann": (A_KEY, r"\Aap_\S+\n\Z"),
    "keys list": (A_KEY, "ann"),
    "keys revoke last": (A_KEY, "revoked"),
    "keys clear --yes": (A_KEY, "deleted"),
    "keys webhook-secret ann": (A_KEY, r"\A\S+\n\Z"),
    "tenants set ann --weight 2": (A_KEY, r"\A\Z"),
    "tenants list": (A_KEY, "ann"),
    "tenants erase ann --yes": (A_KEY, "jobs"),
}
WITH_CLIPS = {
    CLIPS: ("", r"\Aclips\n\Z"),
    "data cache clips": (CLIPS, r"\A/\S+\n\Z"),
}


@pytest.fixture
def typed(server, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("AIPROD_DATA", str(tmp_path / "data"))
    monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path / "cache"))
    return lambda line: run(*shlex.split(line), server=server.url)


def test_every_command_has_short_help_and_quiet_and_no_summary_is_cut():
    for name in ALL:
        result = run(*name.split(), "-h")
        assert result.exit_code == 0 and "--quiet" in result.stdout, name
        assert not re.search(r"[a-z;,]\.\.\.$", result.stdout.partition("Options:")[2], re.MULTILINE), name


def test_every_command_with_a_result_has_json():
    with_json = {name for name, each in COMMANDS.items() if any("--json" in one.opts for one in each.params)}
    assert COMMANDS.keys() - with_json == STREAMING


@pytest.mark.parametrize("line", [*RESULTS, *(pytest.param(each, marks=pytest.mark.slow) for each in WITH_CLIPS)])
def test_the_result_is_on_stdout_and_quiet_leaves_nothing_else(line, typed, tmp_path, monkeypatch):
    before, expected = (RESULTS | WITH_CLIPS)[line]

    def result_with(option):
        (folder := tmp_path / option.strip("-")).mkdir()
        monkeypatch.chdir(folder)
        if line in WITH_CLIPS:
            (folder / "film.mp4").write_bytes(footage(num_frames=33))
        assert not before or typed(before).exit_code == 0
        result = typed(f"{line} {option}")
        assert result.exit_code == 0, result.output
        return result

    quiet = result_with("--quiet")
    assert re.search(expected, quiet.stdout) and quiet.stderr == ""
    assert json.loads(result_with("--json").stdout)


def test_quiet_keeps_warnings_and_errors_and_ends_with_its_command(typed):
    (warning,) = typed("-q generate 'a cat'").stderr.splitlines()
    assert "cat" in warning
    assert "--steps" in refused(typed(f"{A_VIDEO} -q --steps 1000"), code=2)
    assert "completed" in typed(A_VIDEO).stderr


def test_quiet_keeps_the_warnings_of_training(capsys):
    with quietly():
        TerminalWatcher().say("step 1 of 2")
        TerminalWatcher().warn("3 clips are cut")
    assert capsys.readouterr().err == "warning: 3 clips are cut\n"


def test_a_dash_is_stdout_and_never_a_file(typed, tmp_path):
    for line in (A_VIDEO, "jobs create 'a red ball'", "jobs watch last", "jobs download last"):
        assert typed(f"{line} -o -").stdout_bytes == VIDEO, line
        assert "--json" in refused(typed(f"{line} -o - --json"), code=2)
    for line in ("batch prompts.txt -o -", "capacity -o -", f"{CLIPS} -o -", "fit miniature --save -", "serve miniature --save -"):
        assert "stdout" in refused(typed(line), code=2)
    assert not (tmp_path / "-").exists()


def test_the_options_of_a_video_are_grouped():
    sections = dict(re.findall(r"^(\w[\w ]+):\n((?: .*\n)+)", run("generate", "-h").stdout, re.MULTILINE))
    assert "--steps" in sections["Sampling"] and "--output," not in sections["Sampling"]
    assert "--image " in sections["Inputs and controls"] and "--server" in sections["Options"]


def test_help_imports_no_command():
    script = "import sys; from aiprod.cli.main import app; app(['-h'], standalone_mode=False); print(*sys.modules)"
    *shown, modules = run_fresh(script).stdout.splitlines()
    assert shown[shown.index("Getting started:") + 1].split()[0] == "serve"
    assert not {"aiprod_client", "pydantic", "httpx2", "torch"} & set(modules.split())


@pytest.mark.slow
def test_training_prints_one_record_with_its_result(typed, tmp_path):
    (tmp_path / "film.mp4").write_bytes(footage(num_frames=33))
    typed(CLIPS)
    line = "train clips --trigger zorb --caption 'a zorb' --steps 10 batch=1 threads=1 samples.count=0"
    (planned,) = json.loads(typed(f"{line} --plan --json").stdout)["runs"]
    assert planned["results"] == [] and planned["recipe"]["steps"] == 10
    (trained,) = json.loads(typed(f"{line} --json").stdout)["runs"]
    (lora,) = trained["results"]
    assert (tmp_path / lora).is_file()
    assert typed(line).stdout.splitlines()[-1] == f"result {lora}"
