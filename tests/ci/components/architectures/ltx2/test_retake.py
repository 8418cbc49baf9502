"""A retake keeps video and audio outside of its span and makes them anew inside."""

import io
from collections.abc import Callable
from typing import Any, cast

import av
import pytest
import torch

from aiprod_components.calls import Denoise
from aiprod_components.errors import InvalidMediaError
from aiprod_components.media.audio import read_audio
from aiprod_components.tensors import AudioLatents, Latents, Waveform
from aiprod_components.values import Footage
from tests.support.components.architectures.ltx2.desk import Desk, Results, audio_of, calls_of, close
from tests.support.components.architectures.ltx2.fixtures import ONE_VERSION
from tests.support.components.architectures.ltx2.media import film

ASKED: dict[str, Any] = {"pipeline": "retake", "num_inference_steps": 2, "num_frames": 25, "prompt": "thunder", "seed": 3}
# At 24 frames a second frames 10 to 15, which are in latent frame 2, which is frames 9 to 16: from 0.375 to 0.708 seconds.
SPAN = {"from_seconds": 10 / 24, "to_seconds": 16 / 24}
OUTSIDE, INSIDE = [0, 1, 3], [2]
HEARD_FROM, HEARD_TO = 9, 19  # audio latents, of which each is a twenty-fifth of a second


def retake(here: Desk, *, video: Footage | None = None, **fields: Any) -> Results:
    return here.run(here.ask(**{**ASKED, **SPAN, "reference_video": {"footage": video or film()}, **fields}).plan(here.family))


@pytest.mark.parametrize("version", ONE_VERSION)
def test_images_and_audio_outside_of_the_span_are_held_and_inside_made_anew(version: str, desk: Callable[..., Desk]) -> None:
    here = desk(version)
    results = retake(here)
    source, draft = cast(Latents, results["source"]).video, cast(Latents, results["draft"]).video
    assert torch.equal(draft[:, :, OUTSIDE], source[:, :, OUTSIDE])
    heard, made = cast(AudioLatents, results["source_sound"]).audio, audio_of(results["draft"])
    assert heard.shape == made.shape == (1, 8, 26, 16)
    assert close(made[:, :, :HEARD_FROM], heard[:, :, :HEARD_FROM]) and close(made[:, :, HEARD_TO:], heard[:, :, HEARD_TO:])
    other = retake(here, prompt="a dog barks")["draft"]
    for new, old, span in ((draft, source, slice(2, 3)), (made, heard, slice(HEARD_FROM, HEARD_TO))):
        assert (new[:, :, span] != old[:, :, span]).float().mean() > 0.99
    assert (other.video[:, :, INSIDE] != draft[:, :, INSIDE]).any() and torch.equal(other.video[:, :, OUTSIDE], source[:, :, OUTSIDE])
    assert not close(audio_of(other)[:, :, HEARD_FROM:HEARD_TO], made[:, :, HEARD_FROM:HEARD_TO])
    audio = cast(Waveform, results["sound"])
    assert audio.sample_rate == (24_000 if version == "2.0" else 48_000)
    assert audio.samples.shape[2] / audio.sample_rate == pytest.approx(25 / 24, abs=1 / 25)  # within one audio latent


@pytest.mark.slow
def test_what_is_new_hears_what_stays(desk: Callable[..., Desk]) -> None:
    """The sound before and behind the span reaches the pictures in it."""
    here = desk("2.3")
    one, other = retake(here)["draft"], retake(here, video=film(pitch=2000.0))["draft"]
    assert not close(one.video[:, :, INSIDE], other.video[:, :, INSIDE])


def test_an_audio_that_is_kept_is_held_wholly_and_heard_as_it_was(desk: Callable[..., Desk]) -> None:
    here = desk("2.3")
    results = retake(here, keep_sound=True)
    assert close(audio_of(results["draft"]), cast(AudioLatents, results["source_sound"]).audio)
    audio = cast(Waveform, results["sound"])
    as_it_was = read_audio(film(), sample_rate=audio.sample_rate, start=0.0, seconds=25 / 24)
    assert audio.samples.shape == (1, 2, 50_000) and (audio.samples[0].numpy() == as_it_was).all()
    with av.open(io.BytesIO(results["video"].data)) as container:
        assert len(container.streams.audio) == 1


def test_a_silent_video_stays_silent_and_has_no_audio_to_keep(desk: Callable[..., Desk]) -> None:
    here = desk("2.3")
    results = retake(here, video=film(with_sound=False))
    with av.open(io.BytesIO(results["video"].data)) as container:
        assert len(container.streams.audio) == 0
    assert "sound" not in results and "source_sound" not in results, "nothing was made of it"
    with pytest.raises(InvalidMediaError, match=r"keep_sound.*reference_video"):
        retake(here, video=film(with_sound=False), keep_sound=True)


@pytest.mark.parametrize(("begin", "end", "anew"), [(0.0, 0.3, (0, 11)), (0.8, 25 / 24, (17, 26)), (0.0, 25 / 24, (0, 26))])
def test_the_span_of_the_audio_covers_that_of_the_images(
    begin: float, end: float, anew: tuple[int, int], desk: Callable[..., Desk]
) -> None:
    here = desk("2.3")
    request = here.ask(**{**ASKED, "reference_video": {"footage": film()}, "from_seconds": begin, "to_seconds": end})
    call = cast(Denoise, calls_of(request.plan(here.family))["draft"])
    held = [pin.part for pin in call.audio_pins]
    assert held == [part for part in ((0, anew[0]), (anew[1], 26)) if part[0] < part[1]]
    assert all(pin.at == pin.part[0] for pin in call.audio_pins)
