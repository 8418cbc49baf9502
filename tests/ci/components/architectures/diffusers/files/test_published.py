"""With prompt, size and seed alone, a model makes what diffusers makes when it is called as the model's publishers say."""

import json
import re
import shutil
from importlib import import_module

import diffusers
import pytest
import torch
from PIL import Image

from aiprod_components.architectures.diffusers.kinds import WAN_NEGATIVE
from aiprod_components.errors import InvalidRequestError
from testbed.models import tiny_diffusers as models
from tests.support.components.architectures.diffusers.asking import Served, pattern, sent
from tests.support.components.architectures.diffusers.damage import with_json
from tests.support.components.architectures.diffusers.schedules import passes_of, shifted
from tests.support.parameters import slow_but

EXAMPLE = object()  # the negative prompt in the example of the pipeline's module
# Model -> the shift that is set by hand, and the arguments of the call. Each is that of diffusers' example, or of the source beside it.
# Wan's negative prompt is that of wan/configs/shared_config.py.
PUBLISHED = {
    "wan-2.1": (3.0, {"negative_prompt": WAN_NEGATIVE, "guidance_scale": 5.0}),
    "wan-2.1-i2v": (None, {"negative_prompt": WAN_NEGATIVE, "guidance_scale": 5.0}),
    "wan-vace": (3.0, {"negative_prompt": WAN_NEGATIVE, "num_inference_steps": 30, "guidance_scale": 5.0}),
    # wan/configs/wan_t2v_A14B.py, wan_i2v_A14B.py and wan_ti2v_5B.py of Wan-Video/Wan2.2
    "wan-2.2-a14b": (12.0, {"negative_prompt": WAN_NEGATIVE, "num_inference_steps": 40, "guidance_scale": 4.0, "guidance_scale_2": 3.0}),
    "wan-2.2-a14b-i2v": (5.0, {"negative_prompt": WAN_NEGATIVE, "num_inference_steps": 40, "guidance_scale": 3.5}),
    "wan-2.2-5b": (5.0, {"negative_prompt": WAN_NEGATIVE, "num_inference_steps": 50, "guidance_scale": 5.0}),
    "wan-flf2v": (16.0, {"negative_prompt": WAN_NEGATIVE}),  # generate.py of Wan-Video/Wan2.1
    "skyreels-v2": (8.0, {"num_inference_steps": 50, "guidance_scale": 6.0}),
    "skyreels-v2-i2v": (5.0, {"num_inference_steps": 50, "guidance_scale": 5.0}),
    "hunyuan-video-1.5": (None, {"num_inference_steps": 50}),
    "cogvideox": (None, {"guidance_scale": 6, "num_inference_steps": 50}),
    "cogvideox-i2v": (None, {"use_dynamic_cfg": True}),
    "kandinsky-5": (None, {"negative_prompt": EXAMPLE, "num_inference_steps": 50, "guidance_scale": 5.0}),
    "ltx-video-0.9.0": (None, {"negative_prompt": EXAMPLE, "num_inference_steps": 50}),
    "mochi": (None, {}),  # the defaults are Genmo's; the example saves time
    "qwen-image": (None, {"negative_prompt": "", "true_cfg_scale": 4.0}),  # the example passes none, and diffusers warns of that
    "z-image-turbo": (None, {"num_inference_steps": 8, "guidance_scale": 0.0}),
    "z-image": (None, {}),
    "flux-schnell": (None, {"num_inference_steps": 4, "guidance_scale": 0.0}),
    "flux-dev": (None, {}),
    "flux-2-dev": (None, {}),
    "flux-2-klein": (None, {"num_inference_steps": 4, "guidance_scale": 1.0}),  # its model card
    "flux-2-klein-base": (None, {"num_inference_steps": 50, "guidance_scale": 4.0}),
}
QUICK = ("wan-2.2-a14b", "z-image-turbo")


@pytest.mark.parametrize("name", slow_but(PUBLISHED, *QUICK))
def test_the_defaults_are_the_published_settings(name, folder_of):
    served, (shift, arguments) = Served(folder_of(name), reference=True), PUBLISHED[name]
    pipeline = shifted(served.whole(), shift)
    if arguments.get("negative_prompt") is EXAMPLE:
        example = import_module(type(pipeline).__module__).EXAMPLE_DOC_STRING
        arguments = arguments | {"negative_prompt": re.search(r'negative_prompt = "(.*)"', example)[1]}
    first, last, needs = pattern(served.side), pattern(served.side, shift=90), served.family.required_fields
    fields = {"input_reference": sent(first) if needs else None, "last_frame": sent(last) if "last_frame" in needs else None}
    images = ({"image": first} if needs else {}) | ({"last_image": last} if "last_frame" in needs else {})
    assert served.make(**fields) == served.drawn(pipeline, **arguments, **images)


def test_wan_2_1_shifts_more_at_720p_unless_its_folder_has_a_shift_of_its_own(folder_of, tmp_path):
    served = Served(folder_of("wan-2.1"))
    assert [served.call(size=size).schedule.flow_shift for size in ("832x480", "480x832", "1280x720")] == [3.0, 3.0, 5.0]
    with_json(scheduler__scheduler_config={"flow_shift": 7.0})(folder := shutil.copytree(folder_of("wan-2.1"), tmp_path / "tuned"))
    assert Served(folder).call(size="1280x720").schedule.flow_shift is None


@pytest.fixture(scope="module")
def a14b(folder_of):
    return Served(folder_of("wan-2.2-a14b"), reference=True)


def test_the_settings_that_people_change_are_diffusers(a14b):
    pipeline = shifted(a14b.whole(), 4.0)
    pipeline.register_to_config(boundary_ratio=0.6)
    asked = {"num_inference_steps": 4, "negative_prompt": "blur", "guidance_scale": 3.0, "guidance_scale_2": 6.0}
    assert a14b.make(flow_shift=4, boundary_ratio=0.6, **asked) == a14b.drawn(pipeline, **asked)


@pytest.mark.parametrize(
    ("fields", "passes"),
    [
        # The levels at which lightx2v's four-step LoRAs were trained.
        ({"sampler": "euler", "flow_shift": 5, "num_inference_steps": 4, "guidance_scale": 0}, [[1000, 938], [833, 625]]),
        (
            {"sigmas": [1, 0.9, 0.3, 0], "guidance_scale": 2, "guidance_scale_2": 1},
            [[999, 999, 900, 900], [300]],
        ),  # UniPC begins just below 1
        ({"sigmas": [1, 0.5, 0], "sampler": "lcm", "guidance_scale": 1, "guidance_scale_2": 2}, [[1000], [500, 500]]),
    ],
)
def test_each_transformer_takes_the_passes_that_are_asked_for(fields, passes, a14b):
    assert passes_of(a14b, **fields) == passes


def test_a_folder_of_dmd_predicts_the_video_and_adds_fresh_noise_three_times(folder_of):
    """The loop of FastVideo's DmdDenoisingStage."""
    served = Served(folder_of("wan-dmd"), reference=True)
    pipeline, generator = served.whole(diffusers.WanPipeline), torch.Generator().manual_seed(7)
    embeds, _ = pipeline.encode_prompt("a red ball", do_classifier_free_guidance=False, max_sequence_length=512)
    x = torch.randn(1, 16, 2, 4, 4, generator=generator)
    with torch.no_grad():
        for sigma, following in ((1.0, 0.757), (0.757, 0.522), (0.522, 0.0)):
            clean = x - sigma * pipeline.transformer(x, torch.tensor([1000 * sigma]), embeds).sample
            x = (1 - following) * clean + following * torch.randn(x.shape, generator=generator)
    mean, deviation = (torch.tensor(pipeline.vae.config[name]).reshape(-1, 1, 1, 1) for name in ("latents_mean", "latents_std"))
    torch.testing.assert_close(served.latents(), x * deviation + mean, rtol=1e-3, atol=1e-3)
    assert served.call().passes == 1


def test_a_last_frame_is_diffusers_last_image(folder_of):
    served, first, last = Served(folder_of("wan-2.2-a14b-i2v"), reference=True), pattern(32), pattern(32, shift=90)
    asked = {"num_inference_steps": 2, "negative_prompt": "blur", "guidance_scale": 2.0}
    expected = served.drawn(shifted(served.whole(), 5.0), image=first, last_image=last, **asked)
    assert served.make(input_reference=sent(first), last_frame=sent(last), **asked) == expected


def test_vace_gets_first_and_last_frame_as_its_example_prepares_them_and_references(folder_of):
    served, first, last, thing = (
        Served(folder_of("wan-vace"), reference=True),
        pattern(32),
        pattern(32, shift=90),
        pattern(48, shift=30).crop((0, 0, 48, 24)),
    )
    video, black, white = (
        [first, *[Image.new("RGB", (32, 32), (128,) * 3)] * 3, last],
        Image.new("L", (32, 32)),
        Image.new("L", (32, 32), 255),
    )
    asked = {"num_inference_steps": 2, "negative_prompt": "blur"}
    expected = served.drawn(served.whole(), video=video, mask=[black, white, white, white, black], reference_images=[thing, first], **asked)
    assert served.make(input_reference=sent(first), last_frame=sent(last), reference_images=[sent(thing), sent(first)], **asked) == expected


def test_a_prompt_that_is_cut_is_said(folder_of):
    served = Served(folder_of("wan-2.1"))
    assert served.read().warnings == ()
    (warning,) = served.read(prompt="a red ball " * 60, allow_partial=True).warnings
    assert re.match(r"prompt: it reads 512 tokens of a prompt, and this has 6\d\d: a red ball", warning)


def test_learned_positions_are_for_one_size(tmp_path):
    options = {"use_learned_positional_embeddings": True, "use_rotary_positional_embeddings": True}
    models.cogvideox(diffusers.CogVideoXImageToVideoPipeline, channels=8, **options).save_pretrained(tmp_path)
    served, image = Served(tmp_path), sent(pattern(32))
    with pytest.raises(InvalidRequestError, match=r"size:.*128x128.*got 32x32"):
        served.read(input_reference=image)
    assert served.call(input_reference=image, size=None).video.width == 128


def test_wan_2_2_is_known_by_its_two_transformers_and_may_have_one(folder_of, tmp_path):
    folder = shutil.copytree(folder_of("wan-2.2-a14b"), tmp_path / "low")
    with_json(model_index={"transformer": [None, None], "boundary_ratio": 1.0})(folder)
    shutil.rmtree(folder / "transformer")
    served = Served(folder)
    assert served.family.title.startswith("Wan 2.2 A14B") and served.family.changeable_shapes("denoiser")
    assert passes_of(served, sampler="euler", sigmas=[1, 0.5, 0], guidance_scale=1) == [[1000, 500]]


def test_an_index_of_shards_may_have_its_older_name(tmp_path):
    models.wan().save_pretrained(tmp_path, variant="bf16", max_shard_size="40KB")
    index = tmp_path / "transformer/diffusion_pytorch_model.safetensors.index.bf16.json"
    names = json.loads(index.rename(index.with_name(index.name.replace("index.bf16", "bf16.index"))).read_text())["weight_map"]
    assert Served(tmp_path).family.load("transformer").state_dict().keys() == names.keys()
