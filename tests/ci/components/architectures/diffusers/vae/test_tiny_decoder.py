"""Wan with a tiny decoder: it gets the transformer's own latents, for videos, drafts and previews."""

import pytest
import torch

from aiprod.capacity.gpus import find_gpu
from aiprod.capacity.layouts.rehearsed_costs import RehearsedRequest, work_of
from aiprod.capacity.rehearsal.runner import Rehearsal, outlined, rehearse
from aiprod_components.calls import DecodeTiny
from aiprod_components.errors import CheckpointError, ConfigError
from aiprod_components.local import NoProgress
from aiprod_components.plan import fill
from aiprod_components.stages import make_stage
from aiprod_components.tensors import TensorTree
from aiprod_components.values import VideoShape
from tests.support.components.architectures.diffusers.asking import PROMPT, SEED, Served, pattern, sent
from tests.support.components.architectures.diffusers.drafts import draft_of
from tests.support.components.models.taehv import PUBLISHED_WIDTHS, decoded_whole, differ_by_rounding, write_taehv
from tests.support.hub import running_hub
from tests.support.parameters import slow_but
from tests.support.small_videos import run_steps

FILES = {"wan-2.1": "taew2_1", "wan-2.2-5b": "taew2_2"}


def frames_of(served, plan):
    call = fill(plan.steps[-1].call, run_steps(plan, served.stages))
    return torch.cat([*served.stages["vae_decoder"].frames(call, NoProgress())], dim=1)[0]


@pytest.mark.parametrize("name", slow_but(FILES, "wan-2.1"))
def test_it_decodes_the_latents_that_diffusers_returns_before_it_scales_them(name, folder_of, tmp_path):
    served = Served(folder_of(name), tiny_decoder=write_taehv(tmp_path, FILES[name], ending=".pth"))
    fields = {"num_inference_steps": 2, "guidance_scale": 1.0}
    shape = {"height": served.side, "width": served.side, "num_frames": served.frames}
    latents = served.whole()(PROMPT, generator=torch.Generator().manual_seed(SEED), output_type="latent", **shape, **fields)[0]
    frames = frames_of(served, served.read(acceleration="regular", flow_shift=3.0, **fields).plan)
    assert differ_by_rounding(frames, decoded_whole(served.family, latents))


def test_a_preview_shows_the_frames_of_a_draft_that_stops_there_with_the_given_image(folder_of, tmp_path):
    served = Served(folder_of("wan-2.2-5b"), tiny_decoder=write_taehv(tmp_path, "taew2_2_super"))
    fields = {"input_reference": sent(pattern(served.side)), "guidance_scale": 1.0}
    denoiser = served.stages["denoiser"]
    states = [denoiser.start(draft_of(served, steps=2, **fields))]
    for _ in range(2):
        states += denoiser.step(states[-1:])
    draft = frames_of(served, served.read(draft=True, num_inference_steps=2, **fields).plan)
    video = frames_of(served, served.read(acceleration="regular", num_inference_steps=2, **fields).plan)
    assert differ_by_rounding(denoiser.preview(*states[:2]), draft[::4])
    assert differ_by_rounding(denoiser.preview(*states[1:]), video[::4])


def test_a_file_on_the_hub_is_fetched_when_a_stage_or_pull_needs_it(folder_of, tmp_path, monkeypatch):
    (published := tmp_path / "published").mkdir()
    write_taehv(published, "taew2_1", ending=".pth")
    with running_hub(tmp_path / "cache", monkeypatch) as hub:
        hub.publish("me/tiny", published)
        family = Served(folder_of("wan-2.1"), tiny_decoder="me/tiny/taew2_1.pth").family
        assert family.fingerprint and not hub.sent
        family.pull()
    assert family.tiny_decoder.read_bytes() == (published / "taew2_1.pth").read_bytes()


def test_a_file_for_other_latents_and_a_model_without_any_are_refused(folder_of, tmp_path):
    (file := tmp_path / "taehv.pth").touch()  # HunyuanVideo's has the shapes of Wan's
    with pytest.raises(CheckpointError, match=r"for other latents.*take taew2_1\.pth"):
        Served(folder_of("wan-2.1"), tiny_decoder=str(file))
    with pytest.raises(ConfigError, match="tiny_decoder is for Wan"):
        Served(folder_of("flux-schnell"), tiny_decoder=str(file))


@pytest.mark.slow
def test_a_layout_for_accelerated_traffic_has_the_tiny_decoders_seconds_and_room_for_the_vae(folder_of, tmp_path):
    served = Served(folder_of("wan-2.1"), tiny_decoder=write_taehv(tmp_path, "taew2_1", widths=(2, 2, 2, 2)))
    gpu, ways = find_gpu("H100"), []
    for acceleration in ("none", "regular"):
        asked = served.read(acceleration=acceleration, num_inference_steps=2)
        typical = RehearsedRequest(asked.request, Rehearsal(served.family, asked.plan, gpu))
        ways.append(work_of({}, served.family, [typical], [gpu]).stages["vae_decoder"].ways[0])
    exact, fast = ways
    assert fast.working == exact.working > typical.rehearsal.steps["video"].working_bytes
    assert fast.seconds[gpu.timing_key] == pytest.approx(typical.rehearsal.steps["video"].seconds(gpu))


@pytest.mark.slow
@pytest.mark.parametrize(("name", "file", "form"), [("wan-2.1", "taew2_1", "base"), ("wan-2.2-5b", "taew2_2_super", "super")])
def test_its_memory_is_as_estimated_and_does_not_grow_with_the_length(name, file, form, folder_of, tmp_path):
    family = outlined(Served(folder_of(name), tiny_decoder=write_taehv(tmp_path, file, widths=PUBLISHED_WIDTHS[form])).family)
    working = []
    for num_frames in (13, 121):
        video = VideoShape(num_frames, 704, 1280, 24.0)
        call = DecodeTiny((TensorTree.of(([torch.zeros(1, *family.tiny_decoder_format.grid.shape_of(video))], {})),), video)
        working.append(rehearse(family, call)[0].working_bytes)
    estimate = make_stage("vae_decoder", family, device=torch.device("meta")).working_bytes(call)
    assert working[1] < 1.1 * working[0] and working[1] <= estimate < 1.5e9
