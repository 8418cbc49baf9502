"""A LoRA that overfits a clip of real footage gives its latents back to a request, in each architecture.

The transformers are random and know only relative positions, so they cannot learn which token belongs
where. What is compared is each channel's mean over the clip.
"""

from dataclasses import replace

import diffusers
import pytest
import torch

from aiprod.training.data.cache import read_latents
from aiprod.training.finetune.planner import plan_run
from aiprod.training.finetune.run import train_run
from aiprod.training.hooks import hooks_of
from aiprod_components.architectures import ARCHITECTURES, make_family
from aiprod_components.local import LocalStages
from aiprod_components.models.checkpoint import save_model
from aiprod_components.pipelines import parse_request
from aiprod_components.tensors import Latents, TensorTree
from testbed.models import tiny_diffusers, tiny_ltx2
from tests.support.aiprod.training.awkward import tone, write
from tests.support.aiprod.training.known_clips import CPU, distance
from tests.support.aiprod.training.new_models import real_frames
from tests.support.aiprod.training.runs import QUICK, Quiet
from tests.support.components.architectures.diffusers.wan_runs import encoded
from tests.support.components.architectures.ltx2.fixtures import _no_previews, _short_prompts
from tests.support.small_videos import run_steps
from tests.support.tiny_models import make_folder, write_aiprod, write_model

__all__ = ["_no_previews", "_short_prompts"]
pytestmark = pytest.mark.slow

CAPTION = "a street"
SIZE = {"num_frames": 17, "height": 64, "width": 64}
SEEDS = 8  # in whose mean little noise is left
WIDTH = 256  # a LoRA cannot make what the frozen last layer of a narrow transformer does not reach


@torch.no_grad()
def write_offset_aiprod(folder):
    """Move the latents' means away from those of noise, and let the frozen last layer reach them."""
    family = make_family("aiprod", weights=str(write_aiprod(folder)))
    vae, denoiser = family.load("vae"), family.load("denoiser")
    vae.mean.copy_(torch.linspace(-2, 2, len(vae.mean)))
    denoiser.leave.weight.mul_(8)
    save_model(vae, folder / "vae")
    save_model(denoiser, folder / "denoiser")


def write_wide_ltx2(folder):
    widths = {"attention_head_dim": WIDTH // 4, "cross_attention_dim": WIDTH}
    config = tiny_ltx2.TRANSFORMER | widths | {f"audio_{name}": width for name, width in widths.items()} | {"num_layers": 1}
    transformer = tiny_ltx2.lively(lambda: diffusers.LTX2VideoTransformer3DModel(**config), name="transformer", seed=0)
    transformer.save_pretrained(make_folder(folder, "2.0") / "transformer")


def write_wide_wan(folder):
    torch.manual_seed(0)
    config = tiny_diffusers.WAN_SIZE | tiny_diffusers.WAN_SHAPE | {"attention_head_dim": WIDTH // 4, "num_layers": 1}
    diffusers.WanTransformer3DModel(**config).save_pretrained(write_model("wan-2.1", folder) / "transformer")


# Architecture -> a model's name, what writes its folder, and fields of a request in one stage without guidance.
MODELS = {
    "aiprod": ("aiprod", write_offset_aiprod, {"pipeline": "ti2vid_one_stage"}),
    "ltx2": ("ltx2", write_wide_ltx2, {"pipeline": "ti2vid_one_stage", "audio_guidance": {"scale": 1}, "modality_guidance_scale": 1}),
    "diffusers": ("wan", write_wide_wan, {}),
}


def channel_means(latents):
    video = latents.open(CPU)[0][0] if isinstance(latents, TensorTree) else latents.video
    return video.mean(dim=(0, 2, 3, 4))


@pytest.mark.parametrize("architecture", [name for name, each in ARCHITECTURES.items() if each.training])
def test_a_request_with_the_lora_gets_the_clip(architecture, tmp_path):
    model, write_folder, fields = MODELS[architecture]
    write_folder(weights := tmp_path / "weights")
    write(tmp_path / "clips/street.mp4", real_frames("bikes", width=64, count=17), caption=CAPTION, samples=tone(0, 1.1))
    user_settings = {"model": model, "weights": str(weights), "name": architecture, "size": SIZE | {"frame_rate": 16}}
    if architecture != "aiprod":
        user_settings["stored_as"] = "float32"  # most CPUs are slow in BF16
    learning = {"steps": 100, "batch": 1, "rank": 16, "learning_rate": 5e-3, "checkpointing": False}
    run = plan_run(tmp_path / "clips", QUICK | user_settings | learning, folder=tmp_path / "run", watcher=Quiet())
    train_run(run, watcher=Quiet())

    family = make_family(model, weights=str(weights), precision="float32")
    stages = LocalStages(family, device=CPU)
    request = {"prompt": CAPTION, "frame_rate": 16, "num_inference_steps": 4, "guidance_scale": 1, **SIZE, **fields}

    def sample(**more):
        plan = parse_request(request | more, family=family).plan(family)
        return run_steps(replace(plan, steps=plan.steps[:2]), stages)["draft"]

    plain = [sample(seed=seed) for seed in range(SEEDS)]
    learnt = [sample(seed=seed, loras=[{"name": architecture}]) for seed in range(SEEDS)]

    def error_left(measure, wanted):
        """Return the error with the LoRA, as a share of that without it."""
        after, before = (distance(sum(map(measure, results)) / SEEDS, wanted) for results in (learnt, plain))
        return after / before

    hooks = hooks_of(family)
    (example,), _ = encoded(run)
    for_decoder = Latents if hooks.codec is None else hooks.codec(family, CPU).for_decoder
    assert error_left(channel_means, channel_means(for_decoder(read_latents(example.latents, name="clip")))) < 0.5
    if hooks.sound is not None:
        audio = hooks.sound.to_latents(family, read_latents(example.audio, name="audio"))
        assert error_left(lambda latents: latents.audio.mean(dim=2), audio.mean(dim=2)) < 0.5
