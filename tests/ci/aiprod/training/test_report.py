"""The commands that train the weights and measure their quality."""

import json
import runpy
import shutil
import sys
from functools import partial
from pathlib import Path

import pytest

from aiprod import training
from aiprod.training.miniature.quality import report
from aiprod.training.miniature.quality.page import SECTIONS, render_sheets, render_tables
from aiprod.training.miniature.quality.report import MEASURES, digest_of_weights
from aiprod.training.recipe_runs import begin_run
from aiprod_components.errors import InvalidRequestError
from aiprod_components.miniature import SHIPPED_WEIGHTS
from tests.support.parameters import slow_but

RECIPES = Path(training.__file__).parent / "recipes"


def test_the_page_shows_the_recorded_figures_of_the_shipped_weights():
    figures = json.loads((report.DOCS / "quality.json").read_text())
    assert figures.keys() | {"samplers"} == {"weights", "date", *MEASURES} and figures["weights"] == digest_of_weights()
    assert (report.DOCS / "quality.md").read_text() == render_sheets(figures)
    assert render_tables(figures) in (report.DOCS.parent / "benchmarks/miniature.md").read_text(), "run: python -m benchmarks.page"


@pytest.mark.parametrize(
    "names", slow_but(["audio_vae", "optical_flow", "keyframes canny chained upsamplers", "best_of choices distances"], "audio_vae")
)
def test_measures_get_a_section_and_those_of_other_weights_go(names: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch):
    (tmp_path / "quality.json").write_text(json.dumps({"weights": "other", "english": {"clips": 7}}))
    monkeypatch.setattr(report, "DOCS", tmp_path)
    monkeypatch.setattr(sys, "argv", ["report", "--count", "1", "--threads", "1", "--only", *names.split()])
    report.main()
    figures = json.loads((tmp_path / "quality.json").read_text())
    assert figures.keys() == {"weights", "date", *names.split()}
    assert all(SECTIONS[name].splitlines()[-2] in render_tables(figures) for name in names.split())
    assert (tmp_path / "quality.md").read_text() == render_sheets(figures)


def test_the_command_line_overrides_fields_of_a_recipe(tmp_path: Path, monkeypatch: pytest.MonkeyPatch):
    weights = Path(shutil.copytree(SHIPPED_WEIGHTS, tmp_path / "weights"))
    before = (weights / "upsampler.safetensors").read_bytes()
    places = ["--folder", str(tmp_path / "run"), "--output", str(weights), f"cache={tmp_path / 'cache'}"]
    fields = ["schedule.steps=1", "half_size=32", "half_count=4", "full_count=4", "num_frames=9", "batch=2"]
    monkeypatch.setattr(sys, "argv", ["training", str(RECIPES / "upsampler.yaml"), *places, *fields])
    runpy.run_module("aiprod.training.miniature", run_name="__main__")
    assert (weights / "upsampler.safetensors").read_bytes() != before
    assert (tmp_path / "run" / "checkpoint.pt").is_file()


def test_a_recipe_changes_a_copy_of_the_installed_weights_and_resumes_no_other_recipes_run(tmp_path: Path, monkeypatch: pytest.MonkeyPatch):
    installed = tmp_path / "installed"
    installed.mkdir()
    for file in (*SHIPPED_WEIGHTS.glob("vae.*"), *SHIPPED_WEIGHTS.glob("upsampler.*")):
        shutil.copy(file, installed)
    monkeypatch.setattr("aiprod.training.recipe_runs.SHIPPED_WEIGHTS", installed)
    monkeypatch.chdir(tmp_path)
    fields = ["schedule.steps=1", "half_size=32", "half_count=2", "full_count=2", "num_frames=9", "batch=1"]
    monkeypatch.setattr(sys, "argv", ["training", str(RECIPES / "upsampler.yaml"), *fields])
    runpy.run_module("aiprod.training.miniature", run_name="__main__")
    same, kept, trained = (
        Path(place, "upsampler.safetensors").read_bytes() for place in (installed, "runs/upsampler/before", "runs/miniature-weights")
    )
    assert same == kept != trained
    sys.argv.append("seed=7")
    with pytest.raises(SystemExit, match="2"):
        runpy.run_module("aiprod.training.miniature", run_name="__main__")


@pytest.mark.parametrize("carry", [shutil.move, shutil.copytree])
def test_a_recipe_resumes_in_a_moved_or_copied_project_but_with_no_other_weights(carry, tmp_path: Path):
    begin = partial(begin_run, {"component": "vae", "schedule": {"steps": 9}})
    (tmp_path / "old/weights").mkdir(parents=True)
    begin(folder=tmp_path / "old/run", output=tmp_path / "old/weights", step=0)
    carry(tmp_path / "old", tmp_path / "new")
    begin(folder=tmp_path / "new/run", output=tmp_path / "new/weights", step=3)
    with pytest.raises(InvalidRequestError, match="with output"):
        begin(folder=tmp_path / "new/run", output=tmp_path / "new/other", step=3)
