"""Images and videos become the patches that transformers' processors make of them."""

import numpy as np
import pytest
import torch
import transformers
from PIL import Image

from aiprod_components.architectures.hf.networks import load_tokenizer
from aiprod_components.architectures.modular.qwen_vision import VisionProcessor
from aiprod_components.devices.detection import CPU
from testbed.models.tiny_h3 import write_small_parts

LEVEL = 1 / 255 / 0.26  # one of 255 levels, over the smallest deviation of a channel


@pytest.fixture(scope="module")
def folder(tmp_path_factory):
    write_small_parts(root := tmp_path_factory.mktemp("parts"))
    return root / "processor"


@pytest.fixture(scope="module")
def ours(folder):
    processor = VisionProcessor(load_tokenizer(folder))
    processor.read_settings(folder, device=CPU, dtype=torch.float32)
    return processor


def noise(*shape):
    return np.random.default_rng(0).integers(0, 256, (*shape, 3), np.uint8)


@pytest.mark.parametrize(("height", "width", "most"), [(64, 96, 1e-6), (50, 70, 2 * LEVEL), (10, 20, 2 * LEVEL)])
def test_an_image_is_that_of_the_pillow_processor_but_for_rounding(height, width, most, folder, ours):
    images = [Image.fromarray(noise(height, width)), Image.fromarray(noise(96, 32))]
    expected = transformers.Qwen2VLImageProcessorPil.from_pretrained(folder)(images=images, return_tensors="pt")
    made = ours.image_processor(images=images)
    assert torch.equal(made["image_grid_thw"], expected["image_grid_thw"])
    assert (made["pixel_values"] - expected["pixel_values"]).abs().max() <= most


def test_a_video_has_the_patches_of_its_frames_in_pairs(ours):
    frames = noise(3, 64, 96)
    pillow = transformers.Qwen2VLImageProcessorPil(patch_size=16, image_mean=[0.5] * 3, image_std=[0.5] * 3, do_resize=False)
    alone = [pillow(images=[Image.fromarray(each)], return_tensors="pt")["pixel_values"].view(-1, 3, 2, 256)[:, :, 0] for each in frames]
    expected = torch.cat([torch.stack([alone[first], alone[second]], dim=2).flatten(1) for first, second in ((0, 1), (2, 2))])
    made = ours.video_processor(videos=[frames])
    assert made["video_grid_thw"].tolist() == [[2, 4, 6]]
    torch.testing.assert_close(made["pixel_values_videos"], expected, rtol=0, atol=1e-6)


@pytest.mark.torchvision
@pytest.mark.parametrize("shape", [(2, 32, 32), (5, 50, 70), (11, 768, 1344), (29, 1344, 768)])
def test_with_torchvision_both_equal_the_real_processor(shape, folder, ours):
    real = transformers.Qwen3VLProcessor.from_pretrained(folder)
    frames = noise(*shape)
    for part, given in (
        ("video_processor", {"videos": [frames], "do_sample_frames": False}),
        ("image_processor", {"images": [Image.fromarray(frames[0])]}),
    ):
        expected = getattr(real, part)(**given, return_tensors="pt")
        assert all(torch.equal(each, expected[name]) for name, each in getattr(ours, part)(**given).items())
    ids = [[1, real.image_token_id, real.video_token_id]]
    assert ours.create_mm_token_type_ids(ids) == real.create_mm_token_type_ids(ids)
