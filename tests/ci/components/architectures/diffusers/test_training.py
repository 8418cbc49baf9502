"""Wan learns from real footage; diffusers loads what it learnt, and computes the same as the server."""

import json
import random
import re
import shlex
import subprocess
import sys
import time
import weakref

import diffusers
import pytest
import torch
from PIL import Image
from safetensors.torch import load_file, save_file
from typer.testing import CliRunner

from aiprod.capacity.rehearsal.runner import Rehearsal
from aiprod.cli.main import app
from aiprod.training.data.cache import Cache, default_cache
from aiprod.training.engine.adapters import Adapters
from aiprod.training.engine.checkpoints import saved_step
from aiprod.training.finetune.flow import FlowLoss
from aiprod.training.finetune.model_card import files_to_publish
from aiprod.training.finetune.planner import make_recipe, plan_run
from aiprod.training.finetune.run import train_run
from aiprod.training.finetune.samples import with_sampling_options
from aiprod.training.hooks import layer_pattern
from aiprod_components.architectures import ARCHITECTURES, make_family
from aiprod_components.architectures.diffusers.family import DiffusersFamily
from aiprod_components.errors import AiprodError
from aiprod_components.hub.catalogue import CATALOGUE
from aiprod_components.media.films import read_film
from aiprod_components.pipelines import parse_request
from aiprod_components.pipelines.request.field_types import LoraChoice
from aiprod_components.values import VideoShape
from testbed.models.true_sizes import NAMED, write_true_model
from tests.support.aiprod.training.awkward import moving, write
from tests.support.aiprod.training.ranks import train_together
from tests.support.aiprod.training.runs import Killed, Quiet
from tests.support.components.architectures.diffusers.asking import Served, pattern, sent
from tests.support.components.architectures.diffusers.wan_runs import (
    CPU,
    FRAMES,
    KINDS,
    QUICK,
    SIDE,
    encoded,
    network_of,
    planned,
    write_clips,
)
from tests.support.hub import running_hub
from tests.support.parameters import slow_but

pytestmark = pytest.mark.usefixtures("own_folders")
# ComfyUI finds a factor by `diffusion_model.` and the name of the layer in Wan's own code.
LAYERS = (*(f"{attention}.{part}" for attention in ("self_attn", "cross_attn") for part in "qkvo"), "ffn.0", "ffn.2")
COMFYUI = {f"diffusion_model.blocks.{block}.{layer}.lora_{factor}.weight" for block in (0, 1) for layer in LAYERS for factor in "AB"}
SAMPLED = {"count": 1, "steps": 2, "every": 3}


@pytest.fixture(scope="module")
def clips(tmp_path_factory):
    return write_clips(tmp_path_factory.mktemp("clips"), [0, 40])


@pytest.fixture(scope="module")
def pair(clips, folder_of, tmp_path_factory):
    """A finished run of Wan 2.2 A14B that nothing disturbed."""
    run = planned(clips, folder_of("wan-2.2-a14b"), tmp_path_factory.mktemp("pair"), name="pair", steps=4)
    train_run(run, watcher=Quiet())
    return run


def aiprod(*words):
    return CliRunner().invoke(app, list(map(str, words)))


def learnt(file):
    """Return the factors that begin at zero."""
    return torch.cat([up.flatten().float() for key, up in sorted(load_file(file).items()) if "lora_B" in key])


def as_settings(user_settings):
    return [f"{name}={json.dumps(value)}" for name, value in user_settings.items()]


@pytest.mark.parametrize("kind", slow_but(KINDS, "wan-2.2-5b"))
def test_each_wan_is_trained_and_served_at_once_and_diffusers_computes_the_same(kind, clips, folder_of, tmp_path, monkeypatch):
    monkeypatch.setenv("AIPROD_DATA", str(tmp_path / "data"))  # in which no other run has the name
    served = Served(folder_of(kind))  # before the run
    run = planned(clips, folder_of(kind), tmp_path, trigger="zorb", batch=2, preservation={"prompts": ["a cat"]}, samples=SAMPLED)
    train_run(run, watcher=Quiet())
    names = ["zorb_high_noise", "zorb_low_noise"] if "a14b" in kind else ["zorb"]
    assert sorted(file.stem for file in tmp_path.glob("*.safetensors")) == names
    assert all(load_file(file).keys() == COMFYUI for file in run.results)
    assert (tmp_path / "report.html").read_text().count("<video") == 1 + len(names)

    first, last, needed = pattern(served.side), pattern(served.side, shift=90), served.family.required_fields
    fields = {"num_inference_steps": 4, "guidance_scale": 1, "flow_shift": 3}
    fields |= {"input_reference": sent(first) if needed else None, "last_frame": sent(last) if "last_frame" in needed else None}
    images = dict(list({"image": first, "last_image": last}.items())[: len(needed)])
    pipeline, decoded = served.whole(), []
    for name in names:
        pipeline.load_lora_weights(tmp_path, weight_name=f"{name}.safetensors", load_into_transformer_2=name.endswith("low_noise"))
    decode = pipeline.vae.decode
    pipeline.vae.decode = lambda latents, **more: decoded.append(latents) or decode(latents, **more)
    served.drawn(pipeline, num_inference_steps=4, guidance_scale=1.0, **images)
    ours = served.latents(**fields, loras=[{"name": name} for name in names])
    torch.testing.assert_close(ours, decoded[0], rtol=1e-4, atol=1e-4)
    for name in names:  # each counts
        assert (ours - served.latents(**fields, loras=[{"name": other} for other in names if other != name])).abs().max() > 1e-3


@pytest.mark.slow
@pytest.mark.parametrize("kind", ["wan-2.2-5b", "wan-2.2-a14b-i2v"])
def test_the_loss_falls_on_clips_that_training_never_saw(kind, folder_of, tmp_path):
    shown, unseen = write_clips(tmp_path / "shown", range(0, 120, 20)), write_clips(tmp_path / "unseen", [150, 200])
    run = planned(shown, folder_of(kind), tmp_path / "run", steps=100, rank=8, batch=2, checkpointing=False)
    train_run(run, watcher=Quiet())
    examples, prompts = encoded(planned(unseen, folder_of(kind), tmp_path / "other"))
    for expert, file in zip(run.experts, run.results, strict=True):
        network = network_of(expert)
        adapters = Adapters(network.module, modules=layer_pattern(run.recipe.layers, run.family), rank=8)
        flow, losses = FlowLoss(run.recipe, run.family, network, examples, prompts, levels=expert.levels), []
        for _ in ("without", "with"):
            with torch.no_grad():
                losses.append(flow.errors_of(examples * 8, random.Random(1)).each.mean().item())
            adapters.set_lora(run.family.load_lora(file))
        assert losses[1] < 0.8 * losses[0]


def test_a_pair_that_is_stopped_in_each_of_its_halves_ends_with_the_same_bytes(pair, clips, folder_of, tmp_path):
    class Stopping(Quiet):
        def progress_bar(self, what, total):
            return super().progress_bar(what.split()[0], total)

    run = planned(clips, folder_of("wan-2.2-a14b"), tmp_path, name="pair", steps=4, save_every_seconds=1e-6)
    for steps, ended in ((2, []), (3, ["pair_high_noise"])):
        with pytest.raises(Killed):
            train_run(run, watcher=Stopping(steps))
        assert [file.stem for file in tmp_path.glob("*.safetensors")] == ended
    with pytest.raises(AiprodError, match="has not ended"):
        files_to_publish(tmp_path, repository="me/pair")
    said = aiprod("train", tmp_path).stderr
    assert "training low noise resumes from step 1 of 4" in said and "--lora pair --model it" in said
    assert [file.read_bytes() for file in run.results] == [file.read_bytes() for file in pair.results]
    assert json.loads((tmp_path / "low_noise/log.jsonl").read_text())["resumed_from"] == 1


@pytest.mark.slow
def test_a_process_that_is_killed_leaves_what_the_next_one_needs(clips, folder_of, tmp_path):
    user_settings = {"steps": 30, "save_every_seconds": 1e-6, "stored_as": "float8", "weights": str(folder_of("wan-2.2-5b"))}
    whole = train_run(plan_run(clips, QUICK | user_settings, folder=tmp_path / "whole", watcher=Quiet()), watcher=Quiet())
    words = ["train", str(clips), "--folder", str(tmp_path / "run"), *as_settings(QUICK | user_settings)]
    with subprocess.Popen([sys.executable, "-c", "from aiprod.cli.main import app; app()", *words]) as process:
        while process.poll() is None and not (tmp_path / "run/checkpoint.pt").is_file():
            time.sleep(0.01)
        process.kill()
    assert f"resumes from step {saved_step(tmp_path / 'run')} of 30" in aiprod(*words).stderr
    assert (tmp_path / "run/zorb.safetensors").read_bytes() == whole.read_bytes()


@pytest.mark.slow
@pytest.mark.parametrize("sharded", [False, True])
def test_two_ranks_train_the_pair_that_one_process_does(sharded, clips, folder_of, tmp_path):
    """In bfloat16, beside which Wan keeps some weights in float32."""
    user_settings = {"batch": 2, "steps": 1, "sharded": sharded, "stored_as": "bfloat16"}
    alone, together = (planned(clips, folder_of("wan-2.2-a14b"), tmp_path / name, **user_settings) for name in ("alone", "together"))
    train_run(alone, watcher=Quiet())
    train_together(together, meeting=tmp_path / "meeting")
    for one, other in zip(alone.results, together.results, strict=True):
        assert torch.cosine_similarity(learnt(one), learnt(other), dim=0) > 0.95


def test_a_pair_is_published_with_both_files(pair):
    files = files_to_publish(pair.folder, repository="me/pair")
    assert files.keys() == {"README.md", "pair_high_noise.safetensors", "pair_low_noise.safetensors"}
    assert "--lora pair --model MODEL" in files["README.md"].decode()


def test_a_request_names_a_pair_by_one_name(pair):
    def chosen(*loras):
        return [(each.name, each.scale) for each in parse_request({"prompt": "a street", "loras": list(loras)}, family=pair.family).loras]

    both = [("pair_high_noise", 0.5), ("pair_low_noise", 0.5)]
    assert chosen({"name": "pair", "scale": 0.5}) == chosen(LoraChoice(name="pair", scale=0.5)) == both
    assert chosen({"name": "pair_low_noise"}) == [("pair_low_noise", 1.0)]
    for invalid in ("pair", {"name": ["pair"]}, {"name": "pair", "scale": 11}):
        with pytest.raises(AiprodError, match="loras"):
            chosen(invalid)


@pytest.mark.parametrize("by_one_name", [False, True])
def test_a_pair_begins_with_a_pair_and_one_half_can_be_trained_alone(by_one_name, pair, clips, folder_of, tmp_path):
    user_settings = {name: value for name, value in QUICK.items() if name != "rank"} | {"weights": str(folder_of("wan-2.2-a14b"))}
    begins = "pair" if by_one_name else [str(pair.results[0]), "pair_low_noise"]
    user_settings |= {"from_lora": begins, "transformer": "low", "steps": 1, "learning_rate": 1e-9}
    file = train_run(plan_run(clips, user_settings, folder=tmp_path, watcher=Quiet()), watcher=Quiet())
    assert list(tmp_path.glob("*.safetensors")) == [file] and file.stem == "zorb_low_noise"
    torch.testing.assert_close(load_file(file), load_file(pair.results[1]))


@pytest.mark.slow
def test_a_run_begins_with_a_lora_of_musubi_tuner_and_keeps_its_layers_rank_and_alpha(clips, folder_of, tmp_path):
    torch.manual_seed(0)
    down, up, layer = torch.randn(4, 24), torch.randn(24, 4), "lora_unet_blocks_1_cross_attn_k_img"
    theirs = tmp_path / "theirs.safetensors"
    save_file({f"{layer}.lora_down.weight": down, f"{layer}.lora_up.weight": up, f"{layer}.alpha": torch.tensor(1.0)}, theirs)
    begin = {"from_lora": str(theirs), "steps": 1, "learning_rate": 1e-9}
    for user_settings, said in (({}, "has rank 4, and rank is 2"), ({"layers": "text"}, "add picture to layers")):
        with pytest.raises(AiprodError, match=said):
            planned(clips, folder_of("wan-2.1-i2v"), tmp_path / "run", **begin, **user_settings)
    ours = load_file(train_run(planned(clips, folder_of("wan-2.1-i2v"), tmp_path / "run", **begin, rank=6), watcher=Quiet()))
    a, b = (ours[f"diffusion_model.blocks.1.cross_attn.k_img.lora_{factor}.weight"].float() for factor in "AB")
    torch.testing.assert_close(b @ a, up @ down / 4, rtol=0, atol=5e-3)  # float16


def test_the_lora_of_the_model_for_text_fits_that_for_images_under_another_name(pair, folder_of):
    family = make_family("other", weights=str(folder_of("wan-2.2-a14b-i2v")), loras=str(pair.folder))
    assert [family.lora(file.stem).noise for file in pair.results] == ["high", "low"]


@pytest.mark.slow
@pytest.mark.parametrize("kind", ["wan-2.2-5b", "wan-2.2-a14b"])
def test_still_images_are_trained_and_left_out_where_the_model_begins_with_one(kind, clips, folder_of, tmp_path):
    (tmp_path / "photos").mkdir()
    for clip in clips.glob("*.mp4"):
        Image.fromarray(read_film(clip, VideoShape(1, SIDE, SIDE, 16.0))[0]).save(tmp_path / "photos" / f"{clip.stem}.jpg")
    run = planned(tmp_path / "photos", folder_of(kind), tmp_path / "run", caption="a street", samples=SAMPLED)
    train_run(run, watcher=Quiet())
    assert run.has_ended and [clip.bucket.num_frames for clip in run.used] == [1, 1]
    assert {file.read_bytes()[4:8] for file in (tmp_path / "run/samples").rglob("*.mp4")} == {b"ftyp"}
    with pytest.raises(AiprodError, match=r"is an image.*text-to-video version"):
        planned(tmp_path / "photos", folder_of("wan-2.2-a14b-i2v"), tmp_path / "other", caption="a street")


@pytest.mark.slow
@pytest.mark.parametrize(
    ("kind", "stored_as", "offloaded"),
    [("wan-2.1-i2v", "bfloat16", False), ("wan-2.2-5b", "float8", False), ("wan-2.2-a14b", "float8", True)],
)
def test_each_way_to_keep_the_weights_learns_what_float32_does(kind, stored_as, offloaded, clips, folder_of, tmp_path):
    """But for what they round. The first step of Adam is the gradient's sign."""
    ways = {"plain": {}, "narrow": {"stored_as": stored_as, "offloaded": offloaded, "precision": "bfloat16"}}
    files = [train_run(planned(clips, folder_of(kind), tmp_path / name, steps=1, **way), watcher=Quiet()) for name, way in ways.items()]
    assert torch.cosine_similarity(*map(learnt, files), dim=0) > 0.7


@pytest.mark.slow
def test_one_large_network_is_loaded_at_a_time_beside_the_one_that_is_trained(clips, folder_of, tmp_path, monkeypatch):
    load, alive, seen = DiffusersFamily.load, weakref.WeakKeyDictionary(), []

    def noting(family, name, **options):
        network = load(family, name, **options)
        if name != "vae":
            seen.append((name, *alive.values()))
            alive[network] = name
        return network

    monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path / "cache"))
    monkeypatch.setattr(DiffusersFamily, "load", noting)
    train_run(planned(clips, folder_of("wan-2.2-a14b"), tmp_path / "run", stored_as="float8", samples=SAMPLED), watcher=Quiet())
    samples, expected = ("text_encoder", "transformer", "transformer_2"), [("text_encoder",)]
    expected += [(name,) for name in samples]
    for trained in samples[1:]:
        expected += [(trained,), *((name, trained) for name in samples)]
    assert seen == expected and not alive


@pytest.mark.slow
def test_all_weights_of_a_wan_are_trained_and_its_cached_clips_are_decoded(clips, folder_of, tmp_path):
    run = planned(clips, folder_of("wan-2.1"), tmp_path / "run", kind="full", learning_rate=1e-3, samples=SAMPLED)
    folders = (folder_of("wan-2.1"), train_run(run, watcher=Quiet()))
    before, after = (diffusers.WanTransformer3DModel.from_pretrained(folder / "transformer") for folder in folders)
    assert not torch.equal(before.proj_out.weight, after.proj_out.weight)
    examples, _ = encoded(run)
    Cache(default_cache(), run.family, device=CPU).decode(examples[:1], tmp_path / "seen", watch=lambda done: None)
    assert read_film(tmp_path / "seen/0001-0.mp4", examples[0].video).shape == (FRAMES, SIDE, SIDE, 3)


@pytest.mark.slow
def test_the_command_that_the_miniature_recommends_trains_a_wan_by_its_short_name(clips, folder_of, tmp_path, monkeypatch):
    monkeypatch.setenv("AIPROD_DATA", str(tmp_path / "data"))
    monkeypatch.chdir(tmp_path)
    warning = aiprod("train", clips, "--trigger", "zorb", "--plan", "size.num_frames=5").stderr
    _, *command = shlex.split(re.search(r"cannot learn other footage.*on a GPU: (.*)", warning)[1])
    quick = as_settings({name: value for name, value in QUICK.items() if name != "model"})
    with running_hub(tmp_path / "hub", monkeypatch) as hub:
        commit = hub.publish(CATALOGUE["wan2.2-5b"].repository, folder_of("wan-2.2-5b"))
        assert aiprod(*command, *quick, "--plan").exit_code == 0 and not [file for file in hub.sent if file.endswith(".safetensors")]
        assert "--lora zorb --model wan2.2-5b" in aiprod(*command, *quick).stderr
        assert make_family("wan2.2-5b").lora("zorb") and commit in (tmp_path / "runs/zorb-wan2.2-5b/recipe.yaml").read_text()
        assert b"base_model: Wan-AI/Wan2.2-TI2V-5B-Diffusers" in files_to_publish(tmp_path / command[-1], repository="me/zorb")["README.md"]
        assert "for wan2.2-5b" in aiprod("train", clips, "--model", CATALOGUE["wan2.2-5b"].repository, *quick, "--plan").stdout


@pytest.mark.parametrize(
    ("kind", "words", "said"),
    [
        ("flux-dev", "", "--model from miniature, aiprod, ltx2, wan2.2-5b"),
        ("wan-vace", "", "Wan VACE takes the LoRAs"),
        ("wan-dmd", "", "distillation of FastWan 2.1"),
        ("wan-2.2-a14b", "--full", "--full trains one transformer"),
        ("wan-2.2-a14b", "--control canny", "follows no reference video"),
        ("wan-2.2-a14b", "given.first_frame=0.5", "is never given a first frame"),
        ("wan-2.2-a14b", "--from-lora nothing size.num_frames=5 size.width=64 size.height=64", "nothing is neither a file"),
        ("wan-2.2-5b", "transformer=low", "has no transformer for low noise"),
    ],
)
def test_what_cannot_be_trained_is_refused_with_the_way_out(kind, words, said, clips, folder_of, tmp_path):
    result = aiprod("train", clips, "--model", folder_of(kind), "--folder", tmp_path, *words.split())
    assert result.exit_code == 2 and said in result.stderr


def test_the_models_that_are_named_as_trained_are_the_published_wans_but_vace():
    assert set(ARCHITECTURES["diffusers"].trainable_models) == {name for name in NAMED if name.startswith("wan") and "vace" not in name}


@pytest.mark.parametrize(("network", "said"), [("text_encoder", "the encoders; add stored_as=float8"), ("transformer", "the samples; add")])
def test_a_network_that_does_not_fit_is_named_with_the_way_out(network, said, clips, folder_of, tmp_path, monkeypatch):
    def load(family, name, load=DiffusersFamily.load, **options):
        if name == network:
            raise torch.OutOfMemoryError("no room")
        return load(family, name, **options)

    monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path / "cache"))
    monkeypatch.setattr(DiffusersFamily, "load", load)
    with pytest.raises(AiprodError, match=f"too little memory for {said}"):
        train_run(planned(clips, folder_of("wan-2.1"), tmp_path / "run", stored_as=None, samples=SAMPLED), watcher=Quiet())


@pytest.mark.slow
def test_clips_may_be_longer_than_the_longest_sample(folder_of, tmp_path):
    clips, size = write_clips(tmp_path / "clips", [0], frames=85), {"num_frames": 85, "height": 32, "width": 32}
    run = planned(clips, folder_of("wan-2.1"), tmp_path / "run", size=size, steps=1, samples=SAMPLED)
    train_run(run, watcher=Quiet())
    assert run.used[0].bucket.num_frames > run.family.max_chunk_frames and (tmp_path / "run/samples/000001/1.mp4").is_file()


@pytest.mark.slow
def test_a_short_sample_of_the_published_size_is_decoded_in_16_gb(folder_of, tmp_path):
    weights = write_true_model("wan2.2-5b", tmp_path / "model", tiny=folder_of, num_layers=1)
    family = make_family("it", weights=str(weights))
    family = with_sampling_options(family, make_recipe({"data": "clips", "device": "cuda"}, family))
    plan = parse_request({"prompt": "a street", "num_frames": 9}, family=family).plan(family)
    assert Rehearsal(family, plan).needs_of("vae_decoder").peak_bytes < 16e9


# Short name -> GB of the GPU -> how the weights are stored, whether they are offloaded, and the frames of a clip.
PRESETS = {
    "wan2.1-1.3b": {16: (None, False, 81)},
    "wan2.2-5b": {16: ("float8", True, 97), 24: ("float8", False, 121), 32: (None, False, 121)},
    "wan2.2-t2v": {
        16: ("float8", True, 33),
        24: ("float8", True, 57),
        32: ("float8", True, 81),
        48: ("float8", False, 81),
        80: (None, False, 81),
    },
}


@pytest.mark.slow
@pytest.mark.parametrize("name", PRESETS)
def test_each_gpu_gets_a_way_to_train_the_published_sizes(name, folder_of, tmp_path):
    """As the manual's table has them."""
    weights = write_true_model(name, tmp_path / name, tiny=folder_of)
    video = make_family(name, weights=str(weights)).video
    write(tmp_path / "clips/a.mp4", moving(82, height=video.height, width=video.width), heard=False)
    found = {}
    for memory in PRESETS[name]:
        user_settings = {"model": name, "weights": str(weights), "device": "cuda", "memory": memory}
        run = plan_run(tmp_path / "clips", user_settings, folder=tmp_path / "run", watcher=Quiet())
        assert run.needs.memory <= memory * 1e9
        found[memory] = (run.recipe.stored_as, run.recipe.offloaded, run.used[0].bucket.num_frames)
    assert found == PRESETS[name]
