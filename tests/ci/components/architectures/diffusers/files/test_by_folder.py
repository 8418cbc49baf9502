"""The commands take a model's folder wherever they take its name."""

import json

import pytest

from tests.support.commands import refused, run
from tests.support.components.architectures.diffusers.asking import pattern
from tests.support.nobody import NOBODY


@pytest.mark.parametrize("ending", ["", "/", "/native"])
def test_a_folder_is_planned_with_or_without_a_pipeline(ending, folder_of):
    planned = json.loads(run("plan", "a red ball", "--model", f"{folder_of('wan-2.1')}{ending}", "--json").stdout)
    assert (planned["family"], planned["pipeline"]) == ("wan-2.1", "native")


@pytest.mark.parametrize("model", ["./distilled", "wan2.2-5b/"])
def test_a_folder_may_be_named_like_a_pipeline_or_a_published_model(model, folder_of, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    (tmp_path / model).symlink_to(folder_of("wan-2.1"))
    assert json.loads(run("plan", "a red ball", "--model", model, "--json").stdout)["pipeline"] == "native"


def test_a_folder_makes_a_video_and_has_clips_checked(folder_of, tmp_path):
    (clips := tmp_path / "clips").mkdir()
    pattern(64).save(clips / "small.png")
    (clips / "small.txt").write_text("a pattern")
    model, file = ("--model", str(folder_of("wan-2.1"))), tmp_path / "ball.gif"
    made = run("generate", "a red ball", *model, "--size", "32x32", "--frames", "5", "--steps", "2", "-o", str(file))
    assert f"{file.stat().st_size:,} bytes" in " ".join(made.stderr.split())
    (clip,) = json.loads(run("data", "check", str(clips), *model, "--json").stdout)["clips"]
    assert "384x256 is the least" in clip["reason"]


@pytest.mark.parametrize("ending", ["", "/", "/native"])
def test_a_path_is_not_sent_to_a_server(ending, folder_of):
    result = run("generate", "a red ball", "--model", f"{folder_of('wan-2.1')}{ending}", "--server", NOBODY)
    assert "--server excludes a folder as --model" in refused(result, code=2)


@pytest.mark.parametrize("model", ["wan-2.1", "wan-2.1/native"])
def test_a_name_is_sent_to_the_server_though_a_folder_here_has_it(model, folder_of, monkeypatch):
    monkeypatch.chdir(folder_of("wan-2.1").parent)
    assert NOBODY in run("generate", "a red ball", "--model", model, "--server", NOBODY).stderr
