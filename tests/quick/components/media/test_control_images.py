"""What controls show: tracks, depth, and a clip without its detail."""

import pytest
import torch

from aiprod_components.media.control_images import TRACK_COLOURS, draw_nearness, draw_poses, draw_tracks, move_objects, without_detail
from aiprod_components.values import VideoShape

VIDEO = VideoShape(5, 64, 96, 16.0)


def middle_of(image: torch.Tensor, colour: int) -> list[float]:
    """Return where a disc of this colour is, without the line that leads to it."""
    near = (image.float() - torch.tensor(TRACK_COLOURS[colour])).abs().sum(dim=-1) < 30
    core = torch.nn.functional.avg_pool2d(near.float()[None], 3, stride=1, padding=1)[0] > 0.99
    down, right = core.nonzero().float().mean(dim=0).tolist()
    return [right + 0.5, down + 0.5]


def test_every_track_is_a_disc_that_draws_its_own_line():
    images = draw_tracks([((0, 20.0, 32.0), (4, 60.0, 32.0)), ((2, 80.0, 10.0),)], video=VIDEO)[0]
    for frame, x in enumerate((20.0, 30.0, 40.0, 50.0, 60.0)):
        assert middle_of(images[frame], 0) == pytest.approx([x, 32.0], abs=0.75)
        assert middle_of(images[frame], 1) == pytest.approx([80.0, 10.0], abs=0.75), "it stands still before and after its points"
    assert images[4, 32, 25].sum() > images[0, 32, 25].sum() == 0


def test_a_later_part_of_a_track_has_the_line_from_its_beginning():
    whole = draw_tracks([((0, 20.0, 32.0), (4, 60.0, 40.0))], video=VIDEO)
    part = draw_tracks([((-2, 20.0, 32.0), (2, 60.0, 40.0))], video=VideoShape(3, 64, 96, 16.0))
    assert torch.equal(whole[:, 2:], part)


@pytest.mark.parametrize("target", [(60.0, 40.0), (94.0, 2.0)])
def test_a_thing_of_an_image_is_moved_and_leaves_its_ground_behind(target: tuple[float, float]):
    ground = torch.linspace(40, 80, 96).round().to(torch.uint8)[None, :, None].repeat(64, 1, 3)
    image = ground.clone()
    image[28:36, 16:24] = torch.tensor([250, 20, 20], dtype=torch.uint8)
    moved = move_objects(image, [((0, 20.0, 32.0), (8, *target))], frame=8)
    assert (moved[28:36, 16:24].int() - ground[28:36, 16:24]).abs().max() < 12
    y, x = round(target[1]), round(target[0])
    assert (moved[max(y - 3, 0) : y + 3, x - 3 : x + 3, 0] > 240).all()
    assert torch.equal(move_objects(image, [((0, 20.0, 32.0), (8, *target))], frame=0)[28:36, 16:24], image[28:36, 16:24])


def test_a_pose_is_a_disc_in_the_middle_and_a_line_to_the_tip():
    middles, tips = torch.tensor([[[30.0, 32.0]], [[30.0, 32.0]]]), torch.tensor([[[42.0, 32.0]], [[30.0, 44.0]]])
    images = draw_poses(middles, tips, height=64, width=96)[0]
    assert [*middle_of(images[0], 0), *middle_of(images[1], 0)] == pytest.approx([30.0, 32.0, 30.0, 32.0], abs=1)
    assert images[0, 32, 41].sum() > 200 and images[0, 43, 30].sum() == 0, "to the right"
    assert images[1, 32, 41].sum() == 0 and images[1, 43, 30].sum() > 200, "then down"


def test_near_is_white_whatever_the_scale():
    nearness = torch.tensor([3.0, 4.0, 5.0]).expand(1, 2, 1, 3)
    assert draw_nearness(nearness)[0, 0, 0, :, 0].tolist() == [0, 128, 255]
    assert draw_nearness(torch.ones(1, 2, 4, 4)).sum() == 0


def test_without_detail_only_the_coarse_is_left():
    stripes = torch.zeros(1, 2, 32, 48, 3, dtype=torch.uint8)
    stripes[:, :, :, ::2] = 200
    stripes[:, :, 16:] = 40
    left = without_detail(stripes)
    assert left.shape == stripes.shape
    assert left[0, 0, 4].unique().tolist() == [100] and left[0, 0, 28].unique().tolist() == [40]
