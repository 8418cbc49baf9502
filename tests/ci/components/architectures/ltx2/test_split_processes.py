"""Stages in separate processes, each with only its own networks, give the same bits as one pipeline."""

import io
from typing import Any

import pytest
import torch
from diffusers.pipelines.ltx2.pipeline_ltx2_condition import LTX2VideoCondition
from PIL import Image

from aiprod_components.pipelines import parse_request
from aiprod_components.tensors import AudioLatents, Latents, PromptEmbeds, Waveform
from aiprod_components.values import InputImage
from deployments.config.settings import FamilyArgs
from deployments.messages.envelope import Envelope
from deployments.messages.step_file import STORABLE_CLASSES, from_bytes, to_bytes
from testbed.references.ltx2_two_stages import TwoStages
from tests.support.components.architectures.ltx2.fixtures import FolderOf
from tests.support.components.architectures.ltx2.media import picture
from tests.support.components.architectures.ltx2.one_stage import Parcel, stage_processes

pytestmark = [pytest.mark.timeout(280), pytest.mark.usefixtures("whole_prompts")]

NETWORKS = {
    "text_encoder": ["text_encoder", "connectors"],
    "vae_encoder": ["vae"],
    "denoiser": ["vae", "transformer"],  # the VAE gives the colours of previews, and is dropped
    "upsampler": ["latent_upsampler"],
    "refiner": ["vae", "transformer"],
    "audio_decoder": ["audio_vae", "vocoder"],
    "vae_decoder": ["vae"],
}
IMAGES = picture(136, 72), picture(136, 72, seed=1)
REQUEST: dict[str, Any] = {
    "prompt": "a fox runs over snow",
    "negative_prompt": "blurry",
    "seed": 5,
    "num_frames": 17,
    "height": 64,
    "width": 128,
    "num_inference_steps": 2,
    "keyframes": [{"picture": InputImage(IMAGES[0]), "frame": 0}, {"picture": InputImage(IMAGES[1]), "frame": 9}],
}


@pytest.mark.slow
def test_stages_in_processes_of_their_own_make_what_one_pipeline_makes_and_load_their_own_networks_alone(folder_of: FolderOf) -> None:
    weights = folder_of("2.3")
    args = FamilyArgs(
        name="ltx2", weights=str(weights), loras=str(weights.parent / "loras"), variant="dev", precision="float32", reference=True
    )
    family: Any = args.make()
    plan = parse_request(REQUEST, family=family).plan(family)
    results: dict[str, Envelope] = {}
    with stage_processes(args, tuple(NETWORKS)) as processes:
        for step in plan.steps:
            made, parcel = processes.run(step.call, {name: results[name] for name in step.inputs})
            assert parcel.buffers or made.kind.__name__ == "Video", "tensors travel beside the pickle, not in it"
            # As a job's next attempt finds it; a video is published instead.
            results[step.name] = from_bytes(to_bytes(made)) if made.kind.__name__ in STORABLE_CLASSES else made
        assert processes.loaded() == NETWORKS
    conditions = [LTX2VideoCondition(Image.open(io.BytesIO(file)), index=index) for file, index in zip(IMAGES, (0, 2), strict=True)]
    expected = TwoStages(family).run(plan, REQUEST, conditions=conditions)
    assert results["video"].open().frames_digest == expected.frames_digest
    audio: Waveform = results["sound"].open()
    assert audio.sample_rate == 48_000 and torch.equal(audio.samples, expected.sound)


OPTIONAL_FIELDS: dict[str, Any] = {
    "a prompt with its sound": PromptEmbeds(torch.randn(1, 3, 4), torch.ones(1, 3, dtype=torch.bool), audio_embeds=torch.randn(1, 3, 2)),
    "a prompt and another, in bfloat16": PromptEmbeds(
        torch.randn(1, 3, 4).bfloat16(),
        torch.tensor([[False, True, True]]),
        torch.randn(1, 2, 4).bfloat16(),
        torch.tensor([[True, False]]),
        torch.randn(1, 3, 2).bfloat16(),
        torch.randn(1, 2, 2).bfloat16(),
    ),
    "latents of pictures alone": Latents(torch.randn(1, 8, 2, 2, 2)),
    "latents with sound and the state of noise": Latents(
        torch.randn(1, 8, 2, 2, 2), torch.randn(1, 8, 9, 16), torch.Generator().manual_seed(3).get_state()
    ),
    "latents that lie in another order": Latents(
        torch.randn(1, 2, 2, 2, 8).permute(0, 4, 1, 2, 3), torch.randn(1, 9, 8, 16).transpose(1, 2)
    ),
    "latents of sound alone": AudioLatents(torch.randn(1, 8, 9, 16)),
    "sound": Waveform(torch.randn(1, 2, 480), 48_000),
}


@pytest.mark.parametrize("case", OPTIONAL_FIELDS)
def test_every_field_that_audio_needs_survives_both_ways(case: str) -> None:
    value = OPTIONAL_FIELDS[case]
    sent = Parcel.of(Envelope.of(value, receipts=())).open()
    for arrived in (sent.open(), from_bytes(to_bytes(sent)).open()):
        for name, before in vars(value).items():
            after = getattr(arrived, name)
            if isinstance(before, torch.Tensor):
                assert torch.equal(after, before) and (after.dtype, after.stride()) == (before.dtype, before.stride()), name
            else:
                assert after == before, name
