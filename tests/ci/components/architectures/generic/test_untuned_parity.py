"""Pipelines that AIPROD does not list give the frames of diffusers' own call, bit for bit."""

import diffusers
import pytest
import torch

from aiprod_components.stages import stages_of
from testbed.references.aligned import align_weights
from tests.support.components.architectures.generic.fixtures import (
    IMAGE,
    PROMPT,
    Served,
    clip,
    digest_of,
    frames_of,
    load,
    sent_clip,
    sent_image,
)
from tests.support.parameters import slow_but

TEXT, DECODER = "text_encoder", "vae_decoder"
GUIDED = {"prompt": PROMPT, "negative_prompt": "blurry", "guidance_scale": 3.0}
# For each model: the arguments that have one name in both, our other fields, its other arguments, and the stages with weights
# besides the denoiser.
CASES = {
    "wan-video-to-video": lambda: (
        GUIDED | {"strength": 0.7, "num_inference_steps": 4},
        {"reference_video": sent_clip(5)},
        {"video": clip(5)},
        [TEXT, DECODER],
    ),
    "wan-animate": lambda: (
        GUIDED | {"segment_frame_length": 5},  # two segments
        {"input_reference": sent_image(), "reference_video": sent_clip(9), "reference_videos": [sent_clip(9, 48)]},
        {"image": IMAGE, "pose_video": clip(9), "face_video": clip(9, 48)},
        [TEXT],
    ),
    "cosmos": lambda: (GUIDED | {"num_frames": 9, "fps": 24}, {}, {}, []),
    "sana-video": lambda: (GUIDED | {"use_resolution_binning": False}, {"num_frames": 5}, {"frames": 5}, [TEXT]),
    "stable-video-diffusion": lambda: ({"motion_bucket_id": 40, "fps": 6}, {"input_reference": sent_image()}, {"image": IMAGE}, []),
    "hunyuan-video": lambda: (GUIDED | {"num_frames": 5, "true_cfg_scale": 2.0, "prompt_2": "a ball"}, {}, {}, [DECODER]),
    "cogvideox-video-to-video": lambda: (
        GUIDED | {"use_dynamic_cfg": True, "num_inference_steps": 3},
        {"reference_video": sent_clip(9)},
        {"video": clip(9)},
        [TEXT, DECODER],
    ),
    "animatediff": lambda: (GUIDED | {"num_frames": 4, "eta": 0.5}, {}, {}, []),
    "latte": lambda: (GUIDED | {"clean_caption": False}, {"num_frames": 4}, {"video_length": 4}, [TEXT, DECODER]),
    "skyreels-diffusion-forcing": lambda: (GUIDED | {"num_frames": 9, "ar_step": 1, "causal_block_size": 1}, {}, {}, [TEXT, DECODER]),
}


@pytest.mark.usefixtures("guardrail")
@pytest.mark.parametrize("name", slow_but(CASES, "wan-video-to-video", "cosmos", "stable-video-diffusion"))
def test_the_frames_are_those_of_diffusers(name, untuned):
    both, ours, theirs, apart = CASES[name]()
    served = Served(untuned(name))
    expected = digest_of(frames_of(load(untuned(name)), **both, **theirs))
    assert served.make(both | ours).frames_digest == expected
    assert served.make(both | ours).frames_digest == expected, "the first call has left something behind"
    assert [stage for stage in stages_of(served.family) if stage != "denoiser" and served.family.networks_of(stage)] == apart
    assert "generic path" in served.family.warning


@pytest.mark.slow
def test_the_default_precision_is_that_of_diffusers_manual(untuned):
    folder = untuned("wan-video-to-video")
    both, ours, theirs, _ = CASES["wan-video-to-video"]()
    pipeline = load(folder, torch.bfloat16)
    pipeline.vae = diffusers.AutoencoderKLWan.from_pretrained(folder / "vae")
    align_weights(pipeline.vae)
    assert Served(folder, precision=None).make(both | ours).frames_digest == digest_of(frames_of(pipeline, **both, **theirs))


@pytest.mark.slow
def test_a_pipeline_that_does_not_cast_for_its_vae_runs_in_the_default_precision(untuned):
    both, ours, _, _ = CASES["stable-video-diffusion"]()
    assert Served(untuned("stable-video-diffusion"), precision=None).make(both | ours).shape.num_frames == 4
