"""Training asks Wan's transformer what diffusers' pipeline asks it, for the answer with which that pipeline arrives at the clip."""

import math
import random

import diffusers
import pytest
import torch
from PIL import Image

from aiprod.training.engine.adapters import Adapters
from aiprod.training.engine.precision import autocast
from aiprod.training.finetune.flow import FlowLoss
from aiprod.training.hooks import hooks_of, layer_pattern
from aiprod_components.media.films import read_film
from testbed.models.tiny_diffusers import wan_transformer
from tests.support.components.architectures.diffusers.wan_runs import FRAMES, KINDS, SIDE, encoded, network_of, planned, write_clips

pytestmark = pytest.mark.usefixtures("own_folders")
INPUTS = ("hidden_states", "timestep", "encoder_hidden_states", "encoder_hidden_states_image")


@pytest.fixture(scope="module")
def clips(tmp_path_factory):
    return write_clips(tmp_path_factory.mktemp("clips"), [0])


def answering(transformer, answer):
    """Let a transformer give this answer. Return the list that gets its inputs."""
    asked = []

    def forward(**inputs):
        asked.append({name: inputs[name] for name in INPUTS if inputs.get(name) is not None})
        return (answer,)

    transformer.forward = forward
    return asked


@pytest.mark.parametrize(
    ("kind", "first_frame"),
    [("wan-2.2-5b", 1.0), *(pytest.param(kind, 0.0, marks=() if "i2v" in kind else pytest.mark.slow) for kind in KINDS)],
)
def test_inputs_and_target_are_those_of_the_pipeline(kind, first_frame, clips, folder_of, tmp_path):
    run = planned(clips, folder_of(kind), tmp_path, caption_dropout=0, given={"first_frame": first_frame})
    examples, prompts = encoded(run)
    images = [Image.fromarray(frame) for frame in read_film(clips / "0.mp4", examples[0].video)]
    given = {"image": images[0]} if first_frame or run.family.required_fields else {}
    given |= {"last_image": images[-1]} if kind == "wan-flf2v" else {}
    for expert in run.experts:
        pipeline = (diffusers.WanImageToVideoPipeline if given else diffusers.WanPipeline).from_pretrained(folder_of(kind))
        with torch.no_grad():
            clip = pipeline.vae.encode(pipeline.video_processor.preprocess_video(images)).latent_dist.mode()
        network, zero = network_of(expert), torch.zeros_like(clip, requires_grad=True)
        ours = answering(network.module, zero)
        FlowLoss(run.recipe, run.family, network, examples, prompts, levels=expert.levels).errors(0).each.sum().backward()
        target = -zero.grad * zero.grad.count_nonzero() / 2  # of a mean squared error, where the answer is zero

        # One step of Euler, from the level that training drew to none.
        pipeline.scheduler = euler = diffusers.FlowMatchEulerDiscreteScheduler()
        level = ours[0]["timestep"].max().item() / euler.config.num_train_timesteps
        euler.set_timesteps = lambda *_, euler=euler, level=level, **__: type(euler).set_timesteps(euler, sigmas=[level])
        theirs = answering(pipeline.transformer_2 if expert.noise == "low" else pipeline.transformer, target)
        decoded, noisy = [], ours[0]["hidden_states"][:, : clip.shape[1]].clone()
        pipeline.vae.decode = lambda latents, decoded=decoded, **_: decoded.append(latents) or (torch.zeros(1, 3, FRAMES, SIDE, SIDE),)
        if first_frame:
            noisy[:, :, 0] = 0  # the pipeline must put the picture there
        shape = {"height": SIDE, "width": SIDE, "num_frames": FRAMES}
        pipeline(prompt=examples[0].caption, latents=noisy, num_inference_steps=1, guidance_scale=1.0, **shape, **given)
        torch.testing.assert_close(ours, theirs, rtol=1e-5, atol=1e-5)
        torch.testing.assert_close(decoded, [clip], rtol=1e-4, atol=1e-4)


def test_weights_in_bfloat16_compute_as_when_they_are_served_without_autocast(clips, folder_of, tmp_path):
    run = planned(clips, folder_of("wan-2.2-5b"), tmp_path, stored_as="bfloat16")
    examples, prompts = encoded(run)
    flow = FlowLoss(run.recipe, run.family, network_of(run.experts[0]), examples, prompts)
    with autocast("cpu", torch.bfloat16):
        trained = flow.velocity_of(examples)
    assert torch.equal(trained, flow.velocity_of(examples))


def test_training_attends_with_pytorchs_kernel_where_another_is_faster(clips, folder_of, tmp_path, monkeypatch):
    monkeypatch.setattr("aiprod_components.architectures.hf.attention._fastest", lambda *_: "flash")  # which a CPU does not have
    run = planned(clips, folder_of("wan-2.2-5b"), tmp_path)
    examples, prompts = encoded(run)
    with torch.no_grad():
        assert FlowLoss(run.recipe, run.family, network_of(run.experts[0]), examples, prompts).velocity_of(examples).isfinite().all()


def test_each_of_two_transformers_gets_its_part_of_the_shifted_noise_levels(clips, folder_of, tmp_path):
    """musubi-tuner's table has 875 to 1000 and 0 to 875 for text. Its `shift` draws 5t / (1 + 4t) of a logit-normal t."""
    run = planned(clips, folder_of("wan-2.2-a14b"), tmp_path)
    examples, prompts = encoded(run)
    t = torch.randn(100_000, generator=torch.Generator().manual_seed(0)).sigmoid()
    usual, quantiles = 5000 * t / (1 + 4 * t), torch.tensor([0.1, 0.5, 0.9])
    for expert, (minimum, maximum) in zip(run.experts, [(875, 1000), (0, 875)], strict=True):
        network, rows = network_of(expert), 300
        asked = answering(network.module, torch.zeros(rows, 16, 2, 8, 8))
        FlowLoss(run.recipe, run.family, network, examples, prompts, levels=expert.levels).errors_of(examples * rows, random.Random(0))
        drawn, within = asked[0]["timestep"], usual[(minimum <= usual) & (usual < maximum)]
        assert minimum <= drawn.min() and drawn.max() <= maximum
        shares = (drawn[:, None] < within.quantile(quantiles)).float().mean(dim=0)
        torch.testing.assert_close(shares, quantiles, rtol=0, atol=3 * math.sqrt(0.25 / rows))  # three deviations


@pytest.mark.slow
@pytest.mark.parametrize(("kind", "widening"), [("wan-2.1", 13_824 / 5120), ("wan-2.2-5b", 14_336 / 3072)])
def test_the_plan_counts_what_a_block_keeps_for_the_backward_pass(kind, widening, clips, folder_of, tmp_path):
    """In bfloat16, and with the published ratio of the feed-forward's width. Half as much again is left for gradients."""
    family, width = planned(clips, folder_of(kind), tmp_path).family, 240

    def kept(layers, frames):
        network = wan_transformer(num_layers=layers, attention_head_dim=width // 2, ffn_dim=round(widening * width)).bfloat16()
        Adapters(network, modules=layer_pattern(["attention", "text", "feed_forward"], family), rank=1)
        timestep, saved = torch.ones(1, frames * 4) if kind == "wan-2.2-5b" else torch.ones(1), {}
        with torch.autograd.graph.saved_tensors_hooks(lambda x: saved.setdefault(x.untyped_storage().data_ptr(), x), lambda x: x):
            network(torch.ones(1, 16, frames, 4, 4).bfloat16(), timestep, torch.ones(1, 4, 32).bfloat16())
        return sum(x.untyped_storage().nbytes() for x in saved.values())

    of_block_and_token = ((kept(2, 4) - kept(1, 4)) - (kept(2, 2) - kept(1, 2))) / 8
    assert hooks_of(family).saved_activations(family) == pytest.approx(1.5 * of_block_and_token / 2 / width, rel=0.1)
