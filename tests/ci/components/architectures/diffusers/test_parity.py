"""Every model makes the frames of diffusers' own pipeline, bit by bit, in stages that each hold their own weights alone."""

from collections.abc import Iterator
from pathlib import Path

import pytest

from testbed.models.tiny_diffusers import MODELS
from tests.support.components.architectures.diffusers.apart import Apart, Request, serve_apart
from tests.support.components.architectures.diffusers.fixtures import FolderOf
from tests.support.parameters import slow_but

SCALES = {"qwen-image": "true_cfg_scale"}
MORE = {"ltx-video-0.9.1": {"decode_timestep": 0.05, "decode_noise_scale": 0.025}, "cogvideox-i2v": {"use_dynamic_cfg": True}}
ONE_SIZE = ("hunyuan-video-1.5-i2v",)  # diffusers chooses the size by the picture
# CI runs another model of their class.
FURTHER = {"hunyuan-video-1.5", "flux-2-dev", "flux-2-klein-base", "ltx-video-0.9.0", "skyreels-v2", "cogvideox", "kandinsky-5"}
FURTHER |= {"wan-2.1", "wan-2.2-a14b", "flux-schnell"}


def requests_for(apart: Apart, *, is_square: bool) -> Iterator[Request]:
    """Two that differ in everything, as small as the model makes them; the first with a picture, where it takes one."""
    family = apart.family
    side, minimum, maximum = family.limits.min_side, family.limits.min_frames, family.limits.max_frames
    takes_image, needs_image = family.kind.image_pipeline is not None, bool(family.required_fields)
    yield Request(side, side, min(max(family.grid.frames_in(2), minimum), maximum), 7, 4.0, 3, with_picture=takes_image)
    wider = side if is_square else side + family.grid.space
    yield Request(
        side, wider, min(max(family.grid.frames_in(3), minimum), maximum), 8, 1.0, 2, with_picture=needs_image, negative_prompt=""
    )


@pytest.mark.parametrize("name", slow_but(MODELS, *(MODELS.keys() - FURTHER)))
def test_stages_apart_make_the_frames_of_the_whole_pipeline(name: str, folder_of: FolderOf, tmp_path: Path) -> None:
    apart = serve_apart(folder_of(name), tmp_path)
    for request in requests_for(apart, is_square=name in ONE_SIZE):
        whole = apart.make_whole(request, scale=SCALES.get(name, "guidance_scale"), more=MORE.get(name, {}))
        assert apart.make(request) == whole, request
