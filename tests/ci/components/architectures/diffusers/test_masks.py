"""VACE gets a masked clip as its authors' tools prepare it: grey under a mask of black and white. The rest is copied."""

import numpy as np
import pytest
from PIL import Image

from aiprod_components.media.footage import read_footage
from tests.support.components.architectures.diffusers.asking import Served, pattern, sent, sent_video
from tests.support.components.media.fixtures import no_sandbox as no_sandbox


@pytest.mark.usefixtures("no_sandbox")
def test_vace_sees_grey_under_the_mask_unless_the_request_shows_it(folder_of):
    served, spot = Served(folder_of("wan-vace"), reference=True), np.pad(np.ones((16, 16, 1), bool), ((8, 8), (4, 12), (0, 0)))
    strokes = Image.fromarray(np.where(spot, np.uint8([255, 0, 0, 255]), np.uint8(0)))
    asked = {"num_inference_steps": 2, "negative_prompt": "blur"}
    edit = {"reference_video": sent_video([pattern(32)] * 5), "mask": sent(strokes), **asked}
    frames = read_footage(served.read(**edit).request.reference_video.footage, num_frames=5, height=32, width=32, frame_rate=16)[0]
    whole, mask = served.whole(), [Image.fromarray(spot[..., 0]).convert("L")] * 5
    for shown, video in ((False, np.where(spot, np.uint8(128), frames)), (True, frames)):  # InpaintingAnnotator of ali-vilab/VACE
        given = {"video": list(map(Image.fromarray, video)), "mask": mask, **asked}
        assert served.make(**edit, show_masked=shown) == served.drawn(whole, finish=lambda made: np.where(spot, made, frames), **given)
