"""No command replaces an input, or a file that it did not write, unless the user named that very file.

A new command, or a new option that names a path, needs its row in COMMANDS.
"""

import inspect
import json
import re
import shlex
from pathlib import Path
from typing import get_args

import pytest
import typer

from aiprod.cli.gpu_check import Report, default_report_path
from aiprod.cli.main import app
from aiprod.cli.serving.generated_config import make_cpu_config
from aiprod_components.errors import InvalidRequestError
from aiprod_components.files.user_files import write_file
from tests.support.bodies import footage, picture
from tests.support.commands import refused, run

READS = "is only read"
NAMED = "is replaced, since the user named that very file; but never if it is an input too"
CONFIG = "is a file that people edit, and is replaced only while it is as we wrote it"
FOLDER = "is a folder, in which the command replaces only what it wrote"
TOUCHED = "is created if it is missing, and keeps its content"
DEFAULT = "a file that no option names"  # in the place of a parameter; as for FOLDER

MEDIA = dict.fromkeys(("image", "last_frame", "mask", "mask_video", "sound"), READS)
WITHOUT_PATHS = (
    *("models", "pull", "usage", "drain", "batches list", "batches cancel"),
    *(f"jobs {name}" for name in ("list", "show", "cancel", "delete", "link")),
    *(f"k8s {name}" for name in ("secret", "apply", "status", "logs", "drain")),
    *(f"operator {name}" for name in ("status", "jobs", "show", "cancel", "retry", "pause", "resume", "log")),
)
ON_THE_DATABASE = (
    *(f"keys {name}" for name in ("create", "list", "revoke", "clear", "webhook-secret")),
    *(f"tenants {name}" for name in ("set", "list", "erase")),
    *(f"storage {name}" for name in ("adopt", "prune", "expire")),
    "webhooks list",
)
COMMANDS = {
    **{name: {} for name in WITHOUT_PATHS},
    **{name: {"config": READS} for name in ON_THE_DATABASE},
    **{f"jobs {name}": {"output": NAMED} for name in ("watch", "play", "remix", "finish", "extend")},
    "serve": {"config": READS, "moderation": READS, "save": CONFIG, "data": FOLDER},
    "generate": {**MEDIA, "film": READS, "output": NAMED, DEFAULT: FOLDER},
    "demo": {DEFAULT: FOLDER},
    "doctor": {"out": NAMED, DEFAULT: FOLDER},
    "jobs create": {**MEDIA, "output": NAMED},
    "jobs download": {"output": NAMED, DEFAULT: FOLDER},
    "batch": {**MEDIA, "file": READS, "output": FOLDER},
    "plan": {**MEDIA, "film": READS},
    "evaluate": dict.fromkeys(("one", "other", "fvd", "lpips"), READS),
    "fit": {"save": CONFIG},
    "convert": {"source": READS, "base": READS, "folder": FOLDER},
    "calibrate": {**MEDIA, "output": NAMED},
    "data check": {"clips": READS, "sheet": NAMED, DEFAULT: FOLDER},
    "data cache": {"clips": READS, "decode": FOLDER},
    "data split": {"film": READS, "output": FOLDER},
    "data caption": {"clips": FOLDER},
    "train": {"source": READS, "folder": FOLDER, "output": FOLDER},
    "publish": {"run": READS},
    "capacity": {**dict.fromkeys(("traffic", "times", "pools", "config"), READS), "output": CONFIG},
    "capacity calibrate": {**dict.fromkeys(("result", "traffic", "pools", "config"), READS), "output": NAMED},
    "k8s init": {"pools": READS, "traffic": READS, "output": FOLDER},
    "k8s render": {"overlays": FOLDER},
    "k8s supervise": {"ready_file": TOUCHED},
}
LIKE_A_PATH = re.compile(r"(^|_)(out|output|save|path|file|folder|dir|log|report)s?$")

NEW_MODEL = "train clips --new-model tiny"
# A writer -> lines that run it, each with the user's files that are in its way.
PLANTED = {
    ("serve", "save"): {"serve miniature --save mine.yaml": ["mine.yaml"]},
    ("fit", "save"): {"fit miniature --save mine.yaml": ["mine.yaml"]},
    ("capacity", "output"): {"capacity --gpus H100:1 -o mine.yaml": ["mine.yaml"]},
    ("generate", DEFAULT): {"generate 'a red ball'": ["a-red-ball.mp4", "a-red-ball-2.mp4"]},
    ("jobs download", DEFAULT): {
        "jobs download last": ["a-red-ball.mp4"],
        "jobs download last --variant thumbnail": ["a-red-ball.webp"],
    },
    ("batch", "output"): {"batch prompts.txt -o .": ["00001-a-red-ball.mp4"], "batch prompts.txt -o videos": ["videos/results.csv"]},
    ("convert", "folder"): {"convert raft.pth weights": ["raft.pth", "weights/raft.json"]},
    ("k8s init", "output"): {"k8s init miniature --gpus H100:1": ["overlay/pools.yaml"]},
    ("data check", DEFAULT): {"data check clips": ["clips-sheet.png"]},
    ("data split", "output"): {"data split clips/a.mp4 -o parts": ["parts/a-0001.mp4", "parts/a-0001.txt"]},
    ("train", "folder"): {
        "train clips --folder project --steps 1": ["project/recipe.yaml", "project/report.html", "project/samples/mine.mp4"],
    },
    ("train", "output"): {f"{NEW_MODEL} --output model": ["model/README.md"]},
}
# Writers that need more than a second, and where they are tested.
ELSEWHERE = {
    ("serve", "data"): "the artifact store's tests",
    ("demo", DEFAULT): "write_new, in test_user_files.py",
    ("doctor", DEFAULT): "below",
    ("k8s render", "overlays"): "test_overlays.py",
    ("data cache", "decode"): "tests/ci/aiprod/training",
    ("data caption", "clips"): "tests/ci/aiprod/training",
}
# Lines whose output is one of their inputs, the file `mine.png` or `mine.yaml`.
OVER_AN_INPUT = (
    "generate 'a red ball' --image mine.png -o mine.png",
    "generate 'a red ball' --keyframe 4=mine.png -o clips/../mine.png",
    "generate 'a red ball' --reference-image link.png -o mine.png",
    "generate 'a red ball' --reference-video clips/a.mp4 -o clips/a.mp4",
    "jobs create 'a red ball' --last-frame mine.png -o link.png",
    "capacity --gpus H100:1 --config mine.yaml -o mine.yaml",
    "capacity calibrate --pools mine.yaml -o mine.yaml",
    "doctor --gpu --model miniature --arg magnitudes=mine.yaml --out mine.yaml",
    "fit miniature --card mine.yaml --save mine.yaml",
)


def walk(command, words=()):
    if getattr(command, "invoke_without_command", True):
        yield " ".join(words), command
    for name, inner in getattr(command, "commands", {}).items():
        yield from walk(inner, (*words, name))


def has_path(annotation):
    return annotation is Path or any(map(has_path, get_args(annotation)))


def paths_of(command):
    parameters = inspect.signature(command.callback).parameters
    return {name for name, parameter in parameters.items() if has_path(parameter.annotation) or LIKE_A_PATH.search(name)}


def contents(folder):
    return {path: path.read_bytes() for path in folder.rglob("*") if path.is_file()}


@pytest.fixture
def typed(server, tmp_path, monkeypatch):
    """Runs a line in a folder that has a user's files, on a server that has a video."""
    (folder := tmp_path / "here").mkdir()
    monkeypatch.chdir(folder)
    monkeypatch.setenv("AIPROD_DATA", str(tmp_path / "data"))
    monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path / "cache"))
    Path("clips").mkdir()
    Path("clips/a.mp4").write_bytes(footage(num_frames=33))
    Path("clips/a.txt").write_text("a white square")
    Path("mine.png").write_bytes(picture())
    Path("link.png").symlink_to("mine.png")
    Path("mine.yaml").write_text("keys: true\n")
    Path("prompts.txt").write_text("a red ball\n")
    assert run("generate", "a red ball", "-o", "first.mp4", server=server.url).exit_code == 0
    return lambda line: run(*shlex.split(line), server=server.url)


def test_every_command_says_what_it_does_with_each_of_its_paths():
    found = {name: paths_of(command) for name, command in walk(typer.main.get_command(app))}
    assert found == {name: roles.keys() - {DEFAULT} for name, roles in COMMANDS.items()}


def test_every_writer_that_must_spare_files_is_tried():
    writers = {(name, each) for name, roles in COMMANDS.items() for each, role in roles.items() if role in (CONFIG, FOLDER)}
    assert writers == PLANTED.keys() | ELSEWHERE.keys()


@pytest.mark.parametrize(("line", "names"), [each for lines in PLANTED.values() for each in lines.items()])
def test_a_file_of_the_user_outlasts_the_command(line, names, typed):
    for path in map(Path, names):
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text("keys: true\n")
    before = contents(Path())
    result = typed(line)
    assert before.items() <= contents(Path()).items()
    # It has written beside them, or it names what is in its way.
    assert result.exit_code == 0 or any(Path(name).parts[0] in refused(result, code=2) for name in names), result.output


@pytest.mark.parametrize("line", OVER_AN_INPUT)
def test_an_input_is_refused_as_the_output_before_any_request(line, typed, server):
    before, server.received = contents(Path()), []
    assert "is an input of this command" in refused(typed(line), code=2)
    assert (contents(Path()), server.received) == (before, [])


@pytest.mark.parametrize("line", ["generate 'a red ball'", "jobs create 'a red ball'", "jobs watch last", "jobs download last"])
def test_a_file_that_the_user_names_is_replaced_and_no_other(line, typed):
    Path("mine.mp4").write_text("older")
    before = contents(Path())
    assert typed(f"{line} -o mine.mp4").exit_code == 0
    assert contents(Path()) == before | {Path("mine.mp4"): before[Path("first.mp4")]}


def test_a_saved_config_is_replaced_until_it_is_edited(tmp_path):
    made, file = make_cpu_config({"name": "miniature"}), tmp_path / "mine.yaml"
    made.write(file)
    made.with_api_args({"keys": True}).write(file)
    file.write_text(edited := file.read_text().replace("keys: true", "keys: false"))
    with pytest.raises(InvalidRequestError, match=r"has been edited.*aiprod serve --config"):
        made.write(file)
    assert file.read_text() == edited


def test_the_report_of_gpus_takes_its_usual_name_only_from_an_unedited_report(tmp_path):
    write_file(usual := tmp_path / "report.json", json.dumps(Report(fault="no GPU").record()))
    assert default_report_path(usual) == usual
    usual.write_text(usual.read_text().replace("no GPU", "my note"))
    assert default_report_path(usual) == tmp_path / "report-2.json"
