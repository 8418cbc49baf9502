"""The tiny decoder reads TAEHV's files, computes what its author's code does, and takes the VAE's place in plans."""

import random
from pathlib import Path

import pytest
import torch
from safetensors.torch import load_file, save_file

from aiprod_components.architectures import make_family
from aiprod_components.calls import DecodeTiny
from aiprod_components.calls.stream import EncodePart
from aiprod_components.errors import CheckpointError
from aiprod_components.local import NoProgress
from aiprod_components.models.tiny_decoder import read_tiny_decoder, write_tiny_decoder
from aiprod_components.models.tiny_decoder_file import TinyLatents
from aiprod_components.pipelines import parse_request
from aiprod_components.pipelines.features.streams import with_stream_parts
from aiprod_components.plan import cost_of, describe, fill, identify
from aiprod_components.stages import make_stage
from aiprod_components.stages.tiny_decoder import TinyDecoderRunner
from aiprod_components.tensors import Latents
from aiprod_components.values import LatentGrid
from tests.support.components.models.taehv import (
    FILES,
    PUBLISHED_WIDTHS,
    decoded_whole,
    differ_by_rounding,
    noise,
    taehv_tensors,
    write_taehv,
)

CPU = torch.device("cpu")
# Five numbers that taehv.py of github.com/madebyollin/taehv (1f14a56, and its branch for `wide`) decodes with these weights and latents.
PLACES = ([0, 1, 2, -3, -1], [0, 1, 2, 0, 1], [0, 3, 6, 9, 14], [1, 22, 8, 13, 4])
AUTHORS = {
    "taew2_1": [0.44895, 0.39473, 0.56987, 0.41126, 0.38726],
    "taew2_2": [0.38707, 0.49817, 0.52497, 0.59737, 0.59034],
    "taew2_2_super": [0.40328, 0.52209, 0.52707, 0.5877, 0.52892],
    "taeltx2_3": [0.38895, 0.57863, 0.59737, 0.51172, 0.4453],
    "taeltx2_3_wide": [0.388, 0.56857, 0.60851, 0.52203, 0.42661],
}


def latents_of(name):
    _, channels, patch, factors = FILES[name]
    return TinyLatents(LatentGrid(4 * factors[0], 8 * patch, channels), name)


def streamed(network, latents):
    return torch.cat([network.draw(features) for features in network.features(latents)])


@pytest.fixture(scope="module")
def family(tmp_path_factory):
    return make_family("miniature", tiny_decoder=write_taehv(tmp_path_factory.mktemp("tiny"), "miniature"))


def plan_of(family, **fields):
    return parse_request({"prompt": "a red ball", "seed": 1, "height": 64, "width": 64, **fields}, family=family).plan(family)


@pytest.mark.parametrize(("name", "ending"), [*zip(AUTHORS, (".pth", ".safetensors") * 3, strict=False)])
def test_the_frames_are_those_of_the_authors_code(name, ending, tmp_path):
    grid = (latents := latents_of(name)).grid
    network = read_tiny_decoder(Path(write_taehv(tmp_path, name, ending=ending)), latents)
    given = noise("latents", 1, grid.channels, 3, 2, 3)
    frames = streamed(network, given)
    assert frames.shape == (1 + 2 * grid.time, 3, 2 * grid.space, 3 * grid.space)
    assert frames[PLACES].clamp(0, 1).tolist() == pytest.approx(AUTHORS[name], abs=3e-5)  # which have five digits
    torch.testing.assert_close(network(torch.cat([-given, given]))[1].transpose(0, 1), frames, atol=1e-4, rtol=0)


def test_each_of_h3s_clips_begins_with_a_single_frame_as_in_the_authors_code(tmp_path):
    latents = TinyLatents(LatentGrid(4, 16, 24), "taeh3", clip_latents=5)
    network = read_tiny_decoder(Path(write_taehv(tmp_path, "taeh3", widths=PUBLISHED_WIDTHS["base"])), latents)
    frames = streamed(network, noise("latents", 1, 24, 12, 2, 3))
    assert len(frames) == 39
    assert frames[[0, 16, 17, 18, -1], *PLACES[1:]].tolist() == pytest.approx([0.3909, 0.45672, 0.48889, 0.55459, 0.56656], abs=3e-5)


def test_of_a_file_that_grows_too_many_frames_the_last_count(tmp_path):
    tensors = taehv_tensors("taew2_1")
    own = tensors["decoder.7.conv.weight"]
    save_file(tensors | {"decoder.7.conv.weight": torch.cat([-own, own])}, file := tmp_path / "more.safetensors")
    frames = streamed(read_tiny_decoder(file, latents_of("taew2_1")), noise("latents", 1, 16, 3, 2, 3))
    assert frames[PLACES].clamp(0, 1).tolist() == pytest.approx(AUTHORS["taew2_1"], abs=3e-5)


def test_a_written_decoder_has_the_published_layout(family, tmp_path):
    write_tiny_decoder(read_tiny_decoder(family.tiny_decoder, family.tiny_decoder_format), file := tmp_path / "own.safetensors")
    published = {name: tensor for name, tensor in taehv_tensors("miniature").items() if name.startswith("decoder")}
    torch.testing.assert_close(load_file(file), published, atol=0, rtol=0)


def test_any_changed_shape_or_missing_tensor_is_refused(tmp_path):
    rng, tensors = random.Random(0), taehv_tensors("taew2_1", widths=(8, 8, 8, 8))
    for name in rng.sample([name for name in tensors if name.startswith("decoder")], 20):
        changed = rng.choice([{}, {name: torch.zeros(())}, {name: tensors[name][1:]}, {f"{name}s": tensors[name]}])
        torch.save({key: each for key, each in tensors.items() if key != name} | changed, file := tmp_path / "changed.pth")
        with pytest.raises(CheckpointError, match=r"changed\.pth.*take taew2_1\.pth"):
            read_tiny_decoder(file, latents_of("taew2_1"))


def test_weights_that_are_no_numbers_are_refused(tmp_path):
    tensors = taehv_tensors("taew2_1", widths=(8, 8, 8, 8))
    tensors["decoder.1.weight"][0] = torch.nan
    save_file(tensors, file := tmp_path / "diverged.safetensors")
    with pytest.raises(CheckpointError, match=r"decoder\.1\.weight has numbers that are not finite"):
        read_tiny_decoder(file, latents_of("taew2_1"))


@pytest.mark.parametrize("content", [b"", b"junk", b"<!DOCTYPE html>", b"version https://git-lfs", b"PK\x03\x04 cut", b"cos\ngetcwd\n(tR."])
def test_a_pth_that_holds_no_weights_is_refused(content, tmp_path):
    (file := tmp_path / "taew2_1.pth").write_bytes(content)
    with pytest.raises(CheckpointError, match=r"taew2_1\.pth (is not a whole|holds something other|is a web page)"):
        read_tiny_decoder(file, latents_of("taew2_1"))


def test_a_config_is_refused_for_a_file_that_is_absent_or_for_other_latents(tmp_path):
    other = Path(write_taehv(tmp_path, "taew2_2"))
    for name in ("LightTAEW2_1_fp16 (1)", "taew2_2"):
        other = other.rename(other.with_stem(name))
        with pytest.raises(CheckpointError, match="by its name, for other latents"):
            make_family("miniature", tiny_decoder=str(other))
    with pytest.raises(CheckpointError, match=r"48 channels for 16x16 pixels, and this model's have 64.*--part tiny_decoder"):
        make_family("miniature", tiny_decoder=str(other.rename(tmp_path / "renamed.safetensors")))
    for absent in (str(other), "https://example.org/taew2_1.pth"):
        with pytest.raises(CheckpointError, match=r"is no \.safetensors or \.pth file"):
            make_family("miniature", tiny_decoder=absent)


def test_only_the_decoding_of_an_accelerated_video_is_another_step_and_it_costs_less(family):
    exact, fast = (plan_of(family, pipeline="distilled", acceleration=each) for each in ("none", "regular"))
    assert exact == plan_of(make_family("miniature"), pipeline="distilled")
    ours, theirs = (identify(plan, fingerprint="the same") for plan in (exact, fast))
    assert ours["video"] != theirs["video"] and ours["prompt"] == theirs["prompt"]
    plain, tiny = (describe(plan)["steps"][-1] for plan in (exact, fast))
    assert tiny["left_out"] == "the VAE's decoder" and tiny["cost"] < plain["cost"] / 10


def test_another_file_is_another_fingerprint(family, tmp_path):
    same = make_family("miniature", tiny_decoder=write_taehv(tmp_path, "miniature")).fingerprint
    other = make_family("miniature", tiny_decoder=write_taehv(tmp_path, "miniature", widths=(16, 8, 8, 8))).fingerprint
    assert family.fingerprint == same != other


def test_a_draft_spends_on_sampling_what_the_tiny_decoder_saves(family):
    fields = {"pipeline": "ti2vid_one_stage", "num_inference_steps": 12}
    with_vae, tiny = (plan_of(each, draft=True, **fields) for each in (make_family("miniature"), family))
    assert isinstance(tiny.steps[-1].call, DecodeTiny) and tiny.steps[-2].call.steps > with_vae.steps[-2].call.steps
    assert cost_of(tiny) <= cost_of(plan_of(family, **fields)) / 3


def test_a_long_video_and_its_stream_show_each_frame_once_and_all_from_the_tiny_decoder(family):
    plan = with_stream_parts(plan_of(family, pipeline="distilled", acceleration="regular", num_frames=57))
    video, decoder = plan.steps[-1].call, make_stage("vae_decoder", family, device=CPU)
    clips = {ref.step: Latents(noise(ref.step, 1, 64, 9, 1, 1)) for ref in video.clips}
    first, second = (decoded_whole(family, each.video) for each in clips.values())
    frames = torch.cat([*decoder.frames(fill(video, clips | {"sound": None}), NoProgress())], dim=1)[0]
    assert differ_by_rounding(frames, torch.cat([first, second[9:]]))
    parts = [step.call for step in plan.steps if isinstance(step.call, EncodePart)]
    assert [(type(part.chunk), part.repeated, part.left_out) for part in parts] == [(DecodeTiny, each, video.left_out) for each in (0, 9)]


def test_a_preview_has_a_few_small_frames_of_the_video(family):
    latents = noise("wide", 1, 64, 17, 1, 25)
    preview = TinyDecoderRunner(family, device=CPU).preview(latents)
    halved = decoded_whole(family, latents)[::8].float().view(9, 8, 2, 200, 2, 3).mean(dim=(2, 4))
    assert preview.shape == halved.shape and (preview - halved).abs().mean() < 1
