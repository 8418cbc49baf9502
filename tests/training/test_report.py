"""The commands that train the weights and measure their quality."""

import json
import runpy
import shutil
import sys
from collections.abc import Callable
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest

from aiprod_components.architectures import make_family
from aiprod_components.lab.quality import drafts as quality_drafts
from aiprod_components.lab.quality import examiner as quality
from aiprod_components.lab.quality import pipelines as quality_pipelines
from aiprod_components.miniature import SHIPPED_WEIGHTS
from aiprod_components.training import report
from tests.parameters import slow_but

RECIPES = Path(report.__file__).parent / "recipes"


@pytest.fixture
def measured(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Callable[[str], dict[str, Any]]:
    """Measures one clip of 64x64 in two steps, writes the page into tmp_path, and returns the figures."""
    family = make_family("miniature")
    small = replace(family, video=replace(family.video, height=64, width=64), sampling=replace(family.sampling, num_inference_steps=2))
    brief = {
        name: tuple((size, frames // 4 + 1, rate) for size, frames, rate in shapes) for name, shapes in quality_pipelines.UPSAMPLERS.items()
    }
    monkeypatch.setattr(report, "DOCS", tmp_path)
    monkeypatch.setattr(report, "make_family", lambda name: small)
    monkeypatch.setattr(quality, "SIZE", 64)
    monkeypatch.setattr(quality_drafts, "DRAFTS", 2)
    monkeypatch.setattr(quality_drafts, "STEPS", 2)
    monkeypatch.setattr(quality_pipelines, "SIZE", 64)
    monkeypatch.setattr(quality_pipelines, "LONG", 61)
    monkeypatch.setattr(quality_pipelines, "UPSAMPLERS", brief)

    def measure(name: str) -> dict[str, Any]:
        monkeypatch.setattr(sys, "argv", ["report", "--count", "1", "--threads", "1", "--only", name])
        report.main()
        return json.loads((tmp_path / "quality.json").read_text())

    return measure


@pytest.mark.parametrize("measure", slow_but(["keyframes", "canny", "chained", "upsamplers", "optical_flow"], "keyframes"))
def test_measured_figures_are_on_the_page_and_those_of_other_weights_are_not(
    measure: str, measured: Callable[[str], dict[str, Any]], tmp_path: Path
):
    (tmp_path / "quality.json").write_text(json.dumps({"weights": "other", "english": {"clips": 7}}))
    record = measured(measure)
    page, figures = (tmp_path / "quality.md").read_text(), record[measure]
    assert record.keys() == {"weights", measure} and record["weights"] in page
    rows = {"upsamplers": ("upsampler", "psnr"), "optical_flow": ("patterns", "error")}
    if measure in rows:
        row, figure = rows[measure]
        figures = {figure: figures[row][figure]}
    numbers = [value for value in figures.values() if isinstance(value, float)]
    assert numbers and all(f"{number:.2f}" in page or f"{100 * number:.1f} %" in page or f"{number:.3f}" in page for number in numbers)


@pytest.mark.parametrize("measure", slow_but(["best_of", "choices", "distances"], "distances"))
def test_a_measure_of_drafts_has_a_section(measure: str, measured: Callable[[str], dict[str, Any]], tmp_path: Path):
    assert measured(measure)[measure] and "reward model" in (tmp_path / "quality.md").read_text()


def test_the_command_line_overrides_fields_of_a_recipe(tmp_path: Path, monkeypatch: pytest.MonkeyPatch):
    weights = Path(shutil.copytree(SHIPPED_WEIGHTS, tmp_path / "weights"))
    before = (weights / "upsampler.safetensors").read_bytes()
    places = ["--folder", str(tmp_path / "run"), "--output", str(weights), f"cache={tmp_path / 'cache'}"]
    fields = ["schedule.steps=1", "half_size=32", "half_count=4", "full_count=4", "num_frames=9", "batch=2"]
    monkeypatch.setattr(sys, "argv", ["training", str(RECIPES / "upsampler.yaml"), *places, *fields])
    runpy.run_module("aiprod_components.training", run_name="__main__")
    assert (weights / "upsampler.safetensors").read_bytes() != before
    assert (tmp_path / "run" / "checkpoint.pt").is_file()
