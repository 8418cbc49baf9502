"""A run measures whether held-out clips are predicted better with their own captions, and warns if they are not."""

from pathlib import Path
from types import SimpleNamespace

import pytest
import torch

from aiprod.training.pretrain.caption_gain import CaptionGainMonitor, other_captions
from aiprod.training.pretrain.encoded import HALF_VIEW, Encoded
from aiprod.training.pretrain.footage import Span
from aiprod.training.pretrain.progress import Progress
from aiprod.training.pretrain.recipe import apply_user_settings, default_fields
from aiprod.training.pretrain.sources import SpanPool, SpanSource
from aiprod_components.values import VideoShape

CAPTIONS = ("a red ball", "two blue stars", "one green ring")


def span_of(*captions):
    return Span(Path(captions[0]), "0" * 64, captions, 0, VideoShape(17, 64, 64, 16.0), has_audio=False)


def monitor_of(folder, *, own_errors, captions=CAPTIONS, size="tiny"):
    """Return a monitor and its warnings. A stand-in for the denoiser has each clip's own error, or 1 with another caption."""

    def velocity_error(batch, *, noise, **_):
        (span,) = batch.spans
        is_own = span.captions[0] == span.file.name
        return noise.square().mean() * (own_errors[captions.index(span.file.name)] if is_own else 1)

    spans = [span_of(caption) for caption in captions]
    stores = SimpleNamespace(latents=SimpleNamespace(read=lambda view, span: Encoded(torch.zeros(2, 5, 2, 2))))
    source = SpanSource(stores, [(SpanPool(HALF_VIEW, spans, rows=1), 1.0)], spans, dropout=0.1)
    settings = {"new_model": size, "data": "clips", "output": "model", "device": "cpu"}
    recipe = apply_user_settings(default_fields(size, settings), settings, chosen=())
    warnings = []
    objective = SimpleNamespace(source=source, velocity_error=velocity_error)
    return CaptionGainMonitor(objective, recipe, Progress(folder), warn=warnings.append), warnings


def test_the_gain_is_the_mean_fraction_by_which_the_own_caption_lowers_the_error_for_the_same_noise(tmp_path):
    monitor, warnings = monitor_of(tmp_path, own_errors=(0.9, 0.8, 0.7))
    assert monitor.measure(600) == pytest.approx({"caption_gain": 0.2, "caption_gain_standard_error": 0.1 / 3**0.5}, rel=1e-5)
    assert not warnings


@pytest.mark.parametrize("own_errors", [(1, 1, 1), (0.8, 1.2, 0.97)], ids=["ignored", "by chance"])
def test_a_denoiser_that_does_not_follow_captions_is_reported_once_but_not_at_the_start(own_errors, tmp_path):
    monitor, warnings = monitor_of(tmp_path, own_errors=own_errors)
    monitor.measure(499)
    assert not warnings
    monitor.measure(500)
    monitor.measure(600)
    (warning,) = warnings
    assert "does not follow captions after 500 steps" in warning


def test_a_long_run_is_judged_later(tmp_path):
    monitor, warnings = monitor_of(tmp_path, own_errors=(1, 1, 1), size="specified")
    monitor.measure(600)
    assert not warnings


def test_clips_with_one_caption_are_reported_at_once(tmp_path):
    monitor, warnings = monitor_of(tmp_path, own_errors=(1, 1), captions=("a red ball", "A red ball."))
    assert monitor.measure(600) == {}
    (warning,) = warnings
    assert "the same caption" in warning


def test_captions_from_one_template_are_measured(tmp_path):
    captions = tuple(f"A static shot of a {animal} on the kitchen table in daylight" for animal in ("cat", "dog"))
    monitor, warnings = monitor_of(tmp_path, own_errors=(0.9, 0.9), captions=captions)
    assert (monitor.measure(600)["caption_gain"], warnings) == (pytest.approx(0.1), [])


def test_the_other_caption_is_a_held_out_one_if_possible_and_none_of_the_clips_own():
    ball, translated, stars = span_of("a red ball", "ein roter Ball"), span_of("ein roter Ball", "a red ball"), span_of("two blue stars")
    spare = [span_of("one green ring")]
    assert other_captions([ball, translated, stars], spare=spare) == ["two blue stars", "two blue stars", "a red ball"]
    assert other_captions([ball, translated], spare=spare) == ["one green ring"] * 2
