"""A run reports its losses, its caption gain and videos of held-out clips."""

import json
import math
import re
import shutil
from dataclasses import replace
from types import SimpleNamespace

import av

from aiprod.training.pretrain import quality
from aiprod.training.pretrain.parts import PHASES, dependent_parts
from aiprod.training.pretrain.pixels import FrameReader
from aiprod.training.pretrain.planner import plan_model
from aiprod.training.pretrain.report import write_report
from tests.support.aiprod.training.new_models import (
    SIZE,
    TRAINED,
    Watching,
    plan,
)


def test_a_perfect_score_of_0_counts_as_measured(copied, monkeypatch):
    monkeypatch.setattr(quality, "compare_videos", lambda *_, **__: SimpleNamespace(lpips=0.0, fvd=0.0))  # a stand-in for the judges
    planned = plan_model(copied.run, {}, parts=(), folder=None, watcher=Watching())
    planned = replace(planned, recipe=planned.recipe.model_copy(update={"alexnet": "alexnet.pth", "i3d": "i3d.pt"}))
    measured = quality.measure_quality(planned, FrameReader(planned.footage.held_out), Watching())
    assert (measured.lpips, measured.fvd) == (0, 0)


def test_every_part_reports_a_loss_on_held_out_clips(made):
    for part in TRAINED:
        losses = json.loads((made.run / part / "result.json").read_text())["held_out"]
        assert losses and all(map(math.isfinite, losses.values())), part
    assert made.said.count("held-out loss") == len(TRAINED)


def test_the_report_shows_the_vae_and_videos_of_each_phase_while_the_run_goes_on(made, copied):
    for part in {"refinement", *dependent_parts(["refinement"])}.intersection(TRAINED):
        shutil.rmtree(copied.run / part)
    write_report(plan(copied.run, {}, folder=None))
    page = (copied.run / "report.html").read_text()
    assert f"SSIM {json.loads((made.run / 'vae/result.json').read_text())['ssim']:.3f}" in page
    for file in ("vae/samples/decoded/0.mp4", "simple/samples/000002/0.mp4", "edge_cases/samples/000002/0.mp4"):
        assert f'src="{file}"' in page
        with av.open(copied.run / file) as video:
            assert video.streams.video[0].frames == SIZE["num_frames"]


def test_the_report_draws_the_caption_gain_over_all_phases_and_a_trial_raises_no_alarm(made):
    page = (made.run / "report.html").read_text()
    assert re.search(r"caption gain in %, all phases: \S+ to \S+ steps 2 to 10", page)
    assert made.said.count("caption gain") == len(PHASES)
    assert "does not follow" not in page + made.said


def test_the_report_warns_of_a_denoiser_that_does_not_follow_captions(copied):
    with (copied.run / "refinement/log.jsonl").open("a") as log:
        log.write(json.dumps({"step": 600, "caption_gain": 0.0, "caption_gain_standard_error": 0.0}) + "\n")
    write_report(plan(copied.run, {}, folder=None))
    assert "does not follow captions after 608 steps" in (copied.run / "report.html").read_text()


def test_the_report_shows_held_out_clips_beside_videos_for_their_captions(made):
    page = (made.run / "report.html").read_text()
    assert "secret" in page and "SSIM 0.98 or more" in page
    assert all(f"samples/{kind}/0.mp4" in page and (made.run / f"samples/{kind}/0.mp4").is_file() for kind in ("true", "decoded", "made"))
