"""Synthesize the stereo audio of a synthetic scene, as training data for the miniature (the demo model).

Bounces click, the pitch of a moving object follows its height, and a quiet hum identifies the background's pattern. Each object
is panned by its position in the scene, whatever the camera does.
"""

import math

import torch
from jaxtyping import Float
from torch import Tensor

from aiprod.training.miniature.world.scenes import BOUNCE_PERIOD, HEADINGS, MOTIONS, Scene

CLICK_PITCH = 2400.0  # Hz
CLICK_DECAY = 0.008  # decay time in seconds
CLICK_LEVEL = 0.6  # peak amplitude
TONE_PITCH = 220.0  # pitch in Hz of a moving object when it is at the bottom of the frame
TONE_OCTAVES = 2.0  # at the top of the frame, the pitch is this many octaves higher
TONE_LEVEL = 0.15  # peak amplitude
FADE_SECONDS = 0.02  # seconds in which tones fade in, since an abrupt start would click
AMBIENCE_LEVEL = 0.03  # amplitude of the background's hum
# For each background pattern: the hum's pitch in Hz, and how often per second its volume swells.
AMBIENCES: dict[str, tuple[float, float]] = {
    "plain": (70.0, 0.0),
    "stripes": (110.0, 4.0),
    "dots": (150.0, 8.0),
    "checkerboard": (190.0, 2.0),
}


def bounces_in(scene: Scene, *, num_frames: int, frame_rate: float) -> list[tuple[float, float]]:
    """Return each bounce in a clip as (time in seconds, horizontal position from -1 at the left to 1 at the right)."""
    duration = num_frames / frame_rate
    found = list[tuple[float, float]]()
    for thing in scene.things:
        if thing.motion == "bounces":
            period = BOUNCE_PERIOD[thing.speed]
            # The object touches the floor at the times period * (n + 1/2 - phase); see `scenes._bounce`.
            first_n = math.ceil(thing.phase - 0.5)  # the smallest n whose time is not negative
            times = (period * (n + 0.5 - thing.phase) for n in range(first_n, first_n + math.ceil(duration / period) + 1))
            # In a square frame, the scene's x goes from -1/2 to 1/2, so doubling it gives -1 to 1.
            found += [(time, 2 * thing.start[0]) for time in times if time < duration]
    return sorted(found)


def render_audio(scene: Scene, *, num_samples: int, sample_rate: int) -> Float[Tensor, "2 S"]:
    """Return the audio of a scene, within -1 and 1. The same scene always gives the same audio."""
    t = torch.arange(num_samples, dtype=torch.float64) / sample_rate
    audio = _ambience(scene.pattern, t).expand(2, -1)
    # `bounces_in` needs only the duration, so the audio's samples can stand in for frames.
    for time, side in bounces_in(scene, num_frames=num_samples, frame_rate=sample_rate):
        audio = audio + _pan(_click(t - time), torch.tensor(side))
    for thing in scene.things:
        if thing.motion in HEADINGS:  # it moves left, right, up or down
            pose = MOTIONS[thing.motion](t, thing.speed, thing.phase)  # its offset from `thing.start` (x, y) at each time
            audio = audio + _pan(_tone(thing.start[1] + pose.y, t), 2 * (thing.start[0] + pose.x))
    return audio.clamp(-1, 1).float()


def _click(since: Float[Tensor, " S"]) -> Float[Tensor, " S"]:
    ringing = torch.exp(-since.clamp(min=0) / CLICK_DECAY) * torch.cos(2 * math.pi * CLICK_PITCH * since)
    return CLICK_LEVEL * ringing * (since >= 0)


def _tone(y: Float[Tensor, " S"], t: Float[Tensor, " S"]) -> Float[Tensor, " S"]:
    """A sine wave whose pitch rises with height; y is -1/2 at the frame's top and 1/2 at its bottom."""
    pitch = TONE_PITCH * 2 ** (TONE_OCTAVES * (0.5 - y))
    step = t[1] - t[0] if len(t) > 1 else 0.0
    return TONE_LEVEL * torch.sin(2 * math.pi * torch.cumsum(pitch, dim=0) * step) * (t / FADE_SECONDS).clamp(max=1)


def _ambience(pattern: str, t: Float[Tensor, " S"]) -> Float[Tensor, " S"]:
    pitch, swell = AMBIENCES[pattern]
    chord = torch.sin(2 * math.pi * pitch * t) + 0.5 * torch.sin(3 * math.pi * pitch * t)
    return AMBIENCE_LEVEL * chord * (0.5 + 0.5 * torch.cos(2 * math.pi * swell * t)) * (t / FADE_SECONDS).clamp(max=1)


def _pan(audio: Float[Tensor, " S"], side: Tensor) -> Float[Tensor, "2 S"]:
    """Pan a sound to the left (side -1) or right (side 1) at equal power."""
    angle = (side.clamp(-1, 1) + 1) * math.pi / 4
    return torch.stack([audio * torch.cos(angle), audio * torch.sin(angle)])
