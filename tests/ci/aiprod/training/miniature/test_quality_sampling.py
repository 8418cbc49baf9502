"""Schedulers, guidance and languages are compared on the same drafts."""

from dataclasses import replace

import pytest
import torch

from aiprod.training.miniature.quality import sampling as quality_sampling
from aiprod.training.miniature.quality.examiner import Examiner
from aiprod.training.miniature.quality.page import render_tables
from aiprod.training.miniature.quality.sampling import (
    Drafts,
    Setup,
    guider_table,
    language_table,
    schedule_table,
)
from aiprod_components.architectures import make_family
from aiprod_components.calls import Guidance
from aiprod_components.diffusion.schedulers import SCHEDULERS


@pytest.fixture(scope="module")
def examiner() -> Examiner:
    family = make_family("miniature")
    return Examiner(replace(family, sampling=replace(family.sampling, guidance=Guidance(3.0))))


@pytest.fixture(autouse=True)
def short_clips(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(quality_sampling, "NUM_FRAMES", 5)
    monkeypatch.setattr(quality_sampling, "REFERENCE_STEPS", 6)


def test_drafts_do_not_depend_on_the_batch_size(examiner: Examiner, monkeypatch: pytest.MonkeyPatch):
    setup = Setup(Guidance(3.0), 2)
    together = Drafts(examiner, count=3).latents(setup)
    monkeypatch.setattr(quality_sampling, "BATCH", 2)
    torch.testing.assert_close(Drafts(examiner, count=3).latents(setup), together, atol=1e-3, rtol=1e-3)
    assert (together[0] - together[1]).square().mean() > 0.01


def test_every_scheduler_is_measured(examiner: Examiner, monkeypatch: pytest.MonkeyPatch):
    monkeypatch.setattr(quality_sampling, "SCHEDULED_STEPS", (2,))
    rows = schedule_table(examiner, count=1)["schedulers"]
    assert set(rows) == set(SCHEDULERS) and all(lengths["2"]["network_calls"] == 4 for lengths in rows.values())
    assert len({lengths["2"]["error"] for lengths in rows.values()}) == len(SCHEDULERS)


def test_languages_are_compared_with_english(examiner: Examiner, monkeypatch: pytest.MonkeyPatch):
    monkeypatch.setattr(quality_sampling, "LANGUAGES", ("de", "en"))
    figures = language_table(examiner, count=1)
    assert figures["languages"]["en"]["of_english"] == 1
    assert f"| {100 * figures['languages']['de']['of_english']:.0f} % | " in render_tables({"weights": "0123", "languages": figures})


def test_guidance_is_compared_by_its_network_calls(examiner: Examiner, monkeypatch: pytest.MonkeyPatch):
    monkeypatch.setattr(quality_sampling, "GUIDED_STEPS", 1)
    figures = guider_table(examiner, count=1)
    calls = {name: row["network_calls"] for name, row in figures["settings"].items()}
    assert calls["none"] == 1 and calls["CFG 3"] == calls["APG 6"] == 2 and calls["CFG 3 + STG 1 in block 0"] == 3
    assert all(row["saturation"] > 0 for row in figures["settings"].values())
