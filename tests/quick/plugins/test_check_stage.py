"""The public check of a plugin's stage finds the faults that it promises to find."""

import pytest

from aiprod import VideoSettings
from aiprod.plugins.testing import check_stage

SMALL = VideoSettings(pipeline="ti2vid_one_stage", size="32x32", num_frames=5, num_inference_steps=1)
SOURCE = """
import torch
class Odd(Bare):
    is_busy = False
    def run(self, frames, call):
{}
plugin = Plugin(stages=[Stage("odd", Odd, takes="frames", when=lambda fields: {})])
"""
SEEDED = """
        noise = torch.Generator().manual_seed(call.seed)
        yield from (torch.randint(255, piece.shape, dtype=torch.uint8, generator=noise) for piece in frames)
"""
UNSEEDED = """
        yield from (torch.randint_like(piece, 255) for piece in frames)
"""
SWALLOWS = """
        try:
            yield from frames
        except Exception:
            yield torch.zeros(5, 32, 32, 3, dtype=torch.uint8)
"""
STAYS_BUSY = """
        shift, self.is_busy = 99 * self.is_busy, True
        yield from (piece + shift for piece in frames)
        self.is_busy = False
"""


def test_a_sound_stage_passes(site):
    site.add("acme", SOURCE.format(SEEDED, True))
    assert check_stage("acme", "odd", SMALL, on_serve=False) is None


@pytest.mark.parametrize(
    ("body", "runs", "said"),
    [
        (SEEDED, False, "does not run for these settings"),
        (UNSEEDED, True, "another video for the same request"),
        (SWALLOWS, True, "goes on after it is cancelled"),
        (STAYS_BUSY, True, "another video after a cancelled call"),
    ],
    ids=["idle", "unseeded", "swallows", "stays busy"],
)
def test_a_fault_is_found(site, body, runs, said):
    site.add("acme", SOURCE.format(body, runs))
    with pytest.raises(AssertionError, match=said):
        check_stage("acme", "odd", SMALL, on_serve=False)
