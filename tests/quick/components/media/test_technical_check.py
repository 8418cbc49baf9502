"""The technical check names what is there to be seen or heard, and nothing else."""

import math
from collections.abc import Callable
from functools import cache
from typing import cast

import pytest
import torch
from torch import Tensor

from aiprod.training.miniature.world.render import render_frames
from aiprod.training.miniature.world.scenes import MOTIONS, Scene, SceneObject
from aiprod_components.architectures import make_family
from aiprod_components.media.frames import to_bytes, to_unit
from aiprod_components.media.output.technical_check import TechnicalCheck, cells_of
from aiprod_components.models.aiprod_v2.video_vae import VideoVAE
from aiprod_components.tensors import Waveform

RATE = 16.0
MOVING = Scene((SceneObject("ball", "red", "big", "moves right", "slowly", (-0.2, 0.0)),), "navy")
STILL = Scene((SceneObject("star", "yellow", "small", "stays still", "slowly", (0.1, 0.1)),), "teal")


@cache
def clip(scene: Scene) -> Tensor:
    return render_frames([scene], num_frames=33, height=64, width=64, frame_rate=RATE)


def texts(frames: Tensor, **given: object) -> dict[str, str]:
    check = TechnicalCheck(RATE)
    check.add_frames(frames)
    return {finding.kind: finding.text for finding in check.findings(**given)}  # type: ignore[arg-type]


def black(frames: Tensor) -> Tensor:
    frames[:, 10:20] = 9
    return frames


def frozen(frames: Tensor) -> Tensor:
    frames[:, 12:] = frames[:, 12:13]
    return frames


def flickering(frames: Tensor) -> Tensor:
    frames[:, 8:24:2] += 8
    return frames


def flashing(frames: Tensor) -> Tensor:
    frames[:, 16] = 250
    return frames


def cut(frames: Tensor) -> Tensor:
    return torch.cat([frames[:, :16], clip(STILL)[:, :8], frames[:, 16:]], dim=1)


@pytest.mark.parametrize(
    ("spoil", "found"),
    [
        (black, {"black": "black from 0.62 to 1.25 s", "cut": "a hard cut at 0.62 s, and 1 more"}),
        (frozen, {"no_motion": "no motion from 0.75 to 2.06 s"}),
        (flickering, {"flicker": "the brightness jumps and returns at 0.50 s, and 14 more"}),
        (flashing, {"flicker": "the brightness jumps and returns at 1.00 s"}),
        (cut, {"cut": "a hard cut at 1.00 s, and 1 more"}),
    ],
)
def test_a_fault_is_named_with_its_time(spoil: Callable[[Tensor], Tensor], found: dict[str, str]) -> None:
    assert texts(clip(MOVING)) == {}
    assert texts(spoil(clip(MOVING).clone())) == found


def slow(*motions: str) -> Tensor:
    things = [
        SceneObject("cross", "white", "small", motion, "slowly", (0.0, 0.3 if motion == "bounces" else 0.0), 0.2) for motion in motions
    ]
    return render_frames([Scene((thing,), "brown") for thing in things], num_frames=33, height=64, width=64, frame_rate=RATE)


def test_motions_are_no_faults_and_a_rest_is_called_no_motion() -> None:
    seen = {motion: texts(frames[None]) for motion, frames in zip(MOTIONS, slow(*MOTIONS), strict=True)}
    assert seen == {motion: {} for motion in MOTIONS} | {"stays still": {"no_motion": "no motion from 0.00 to 2.06 s"}}


def test_a_scene_that_only_trembles_in_the_vae_has_no_motion() -> None:
    vae = cast(VideoVAE, make_family("miniature").load("vae"))
    with torch.inference_mode():
        still, growing = to_bytes(vae.decode(vae.encode(to_unit(slow("stays still", "grows")))))
    assert (texts(still[None]).keys(), texts(growing[None])) == ({"no_motion"}, {})


def test_chunks_of_any_length_give_the_same_findings() -> None:
    frames, check = frozen(cut(clip(MOVING).clone())), TechnicalCheck(RATE)
    for chunk in (frames[:, :1], frames[:, 1:1], frames[:, 1:14], frames[:, 14:]):
        check.add_frames(chunk)
    assert {finding.kind: finding.text for finding in check.findings()} == texts(frames) != {}


def test_a_still_can_be_black_and_nothing_else() -> None:
    assert texts(clip(MOVING)[:, :1]) == {}
    assert texts(torch.zeros(1, 1, 64, 64, 3, dtype=torch.uint8)) == {"black": "black at 0.00 s"}


def test_silence_is_what_nobody_hears() -> None:
    noise = torch.randn(1, 2, 48_000, generator=torch.Generator().manual_seed(0))
    assert texts(clip(MOVING), sound=Waveform(noise * 0.0005, 48_000)) == {"silence": "no audio can be heard"}
    click = torch.sin(torch.arange(48_000) * 2 * math.pi * 440 / 48_000) * (torch.arange(48_000) < 4_800)
    assert texts(clip(MOVING), sound=Waveform(0.05 * click.expand(1, 2, -1), 48_000)) == {}


def test_the_first_frame_is_compared_with_the_image_that_was_given() -> None:
    assert texts(clip(MOVING), picture=cells_of(clip(MOVING)[0, :1])[0]) == {}
    assert texts(clip(MOVING), picture=cells_of(clip(STILL)[0, :1])[0]) == {
        "first_frame": "the first frame looks different from the given image"
    }
