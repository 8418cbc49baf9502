"""The folder of a trained model is all that commands and the Python API need, here or on the hub, and without diffusers."""

import io
import json
import shutil

import numpy as np
import pytest
import torch
import yaml

from aiprod import Keyframe, VideoGenerator, VideoSettings
from aiprod.cli.models.named_models import build_family, family_args
from aiprod.cli.serving.generated_config import make_cpu_config
from aiprod_components.architectures import make_family
from aiprod_components.calls.stream import EncodePart
from aiprod_components.media.frames import resized
from aiprod_components.pipelines import parse_request
from aiprod_components.pipelines.features.streams import with_stream_parts
from aiprod_components.stages import stages_of
from aiprod_components.trial_calls import trial_call
from testbed.models.tiny_aiprod import MODEL, write_model
from tests.support.aiprod.training.awkward import moving, write
from tests.support.aiprod.training.fixtures import _own_folders, clips
from tests.support.commands import refused, run
from tests.support.hub import running_hub

__all__ = ["_own_folders", "clips"]


@pytest.fixture(scope="module")
def folder(tmp_path_factory):
    return write_model(tmp_path_factory.mktemp("models") / "street")


@pytest.fixture(autouse=True)
def _without_diffusers(monkeypatch):
    monkeypatch.setattr("aiprod_components.architectures.hf.family.is_installed", lambda name: False)


@pytest.fixture(scope="module")
def generator(folder):
    with VideoGenerator.from_pretrained(folder, device="cpu") as generator:
        yield generator


@pytest.fixture(scope="module")
def media(generator, tmp_path_factory):
    folder = tmp_path_factory.mktemp("media")
    write(folder / "clip.mp4", moving(17), caption="a square", heard=True)
    generator.generate("a door", VideoSettings(num_frames=1, output_format="png")).save(folder / "picture.png")
    return folder / "clip.mp4", folder / "picture.png"


def files_in(folder):
    return sorted(file.relative_to(folder) for file in folder.rglob("*") if file.is_file())


def succeeded(*words):
    result = run(*map(str, words))
    assert result.exit_code == 0, result.output
    return result


def test_the_python_api_runs_every_pipeline(generator, media):
    clip, image = media
    asked = {
        "ti2vid_two_stages": {"image": image},
        "ti2vid_one_stage": {},
        "distilled": {},
        "ic_lora": {"reference_video": clip, "control": "canny"},
        "keyframe_interpolation": {"keyframes": (Keyframe(image, 0), Keyframe(image, 16))},
        "retake": {"reference_video": clip, "size": "48x32", "more": {"from_seconds": 0.3, "to_seconds": 0.8}},
    }
    for pipeline, fields in asked.items():
        made = generator.generate("a street", VideoSettings(model=f"aiprod/{pipeline}", seed=1, **fields))
        assert made.data[4:8] == b"ftyp", pipeline


def test_a_long_video_has_all_its_frames_and_their_audio(generator, tmp_path):
    import av

    generator.generate("a street", VideoSettings(num_frames=29, seed=1)).save(tmp_path / "long.mp4")
    with av.open(tmp_path / "long.mp4") as file:
        audio = file.streams.audio[0]
        assert float(audio.duration * audio.time_base) == pytest.approx(29 / 16, abs=0.06)  # a frame of AAC
        assert [(frame.width, frame.height) for frame in file.decode(video=0)] == [(96, 64)] * 29


@pytest.fixture(scope="module")
def unrefined(folder, tmp_path_factory):
    """The same model, without stage 2."""
    copy = shutil.copytree(folder, tmp_path_factory.mktemp("unrefined") / "street")
    MODEL.model_copy(update={"refinement_sigmas": ()}).write(copy)
    return copy


@pytest.mark.parametrize("num_frames", [17, 25], ids=["one chunk", "two chunks"])
def test_without_stage_2_the_video_is_the_draft_enlarged_bicubically(num_frames, unrefined):
    def frames_of(pipeline, size):
        settings = VideoSettings(model=f"aiprod/{pipeline}", size=size, num_frames=num_frames, seed=1, output_format="npy")
        return torch.from_numpy(np.load(io.BytesIO(generator.generate("a street", settings).data)))

    with VideoGenerator.from_pretrained(unrefined, device="cpu") as generator:
        draft, video = frames_of("ti2vid_one_stage", "48x32"), frames_of("ti2vid_two_stages", "96x64")
    assert torch.equal(video, resized(draft, height=64, width=96))


def test_without_stage_2_a_stream_has_the_videos_size(unrefined):
    family = make_family("aiprod", weights=str(unrefined))
    plan = with_stream_parts(parse_request({"prompt": "a street", "num_frames": 25}, family=family).plan(family))
    parts = [step.call.chunk.video for step in plan.steps if isinstance(step.call, EncodePart)]
    assert [(part.width, part.height) for part in parts] == [(96, 64)] * 2


def test_without_stage_2_the_refiner_can_still_warm_up(unrefined):
    assert trial_call(make_family("aiprod", weights=str(unrefined)), "refiner").stage == "refiner"


def test_generate_takes_the_folder_with_a_pipeline(folder, tmp_path):
    succeeded("generate", "a street", "--model", f"{folder}/distilled", "--output", tmp_path / "street.mp4")
    assert (tmp_path / "street.mp4").stat().st_size


def test_a_folder_in_the_working_directory_needs_no_slash(folder, monkeypatch):
    monkeypatch.chdir(folder.parent)
    assert family_args("street", None) == {"name": "aiprod", "weights": str(folder)}


def test_serve_gives_each_stage_a_deployment(folder):
    args = family_args(str(folder), None)
    application = next(each for each in make_cpu_config(args).config["applications"] if each["name"] == "aiprod")
    assert {each["name"] for each in application["deployments"]} >= set(stages_of(build_family(args))) >= {"refiner", "audio_decoder"}


def test_fit_rehearses_the_models_own_video(folder):
    report = json.loads(succeeded("fit", folder, "--picture", "--json").stdout)
    assert report["family"] == MODEL.title and "96x64" in report["video"]


@pytest.mark.slow
def test_a_lora_is_trained_for_it_and_then_used(folder, clips, tmp_path):
    size = ("size.width=48", "size.height=32", "size.num_frames=9")
    options = ("--model", folder, "--trigger", "zorb", "--steps", 2, "--folder", tmp_path / "run")
    succeeded("train", clips, *options, *size, "batch=1", "rank=2", "threads=1", "samples.count=1")
    with VideoGenerator(folder, device="cpu") as generator:
        assert generator.generate("a zorb", VideoSettings(loras={"zorb": 1.0}, num_frames=5, num_inference_steps=2)).data


def test_a_damaged_model_file_ends_a_command_with_one_line(tmp_path):
    (tmp_path / "model.json").write_text("{")
    assert "model.json is damaged" in refused(run("pull", str(tmp_path)), code=1)


@pytest.fixture
def hub(folder, tmp_path, monkeypatch):
    published = shutil.copytree(folder, tmp_path / "published")
    for other in ("samples/1.mp4", "checkpoints/denoiser.safetensors", "old/loras/canny.safetensors"):
        (published / other).parent.mkdir(parents=True)
        (published / other).write_bytes(b"not needed")
    with running_hub(tmp_path / "cache", monkeypatch) as hub:
        hub.publish("me/street", published)
        yield hub


def test_pull_fetches_the_networks_the_loras_and_the_tokenizer(folder, hub):
    assert "aiprod serve me/street" in succeeded("pull", "me/street").stderr
    assert files_in(build_family(family_args("me/street", None)).weights) == files_in(folder)
    assert build_family(family_args("me/street", None)).fingerprint == build_family(family_args(str(folder), None)).fingerprint


def test_a_model_on_the_hub_makes_the_video_of_its_folder(generator, hub):
    with VideoGenerator("me/street/distilled", device="cpu") as fetched:
        made = fetched.generate("a street", VideoSettings(seed=1))
    assert made.data == generator.generate("a street", VideoSettings(model="aiprod/distilled", seed=1)).data


def test_another_model_on_the_hub_is_not_fetched_without_diffusers(hub, tmp_path):
    (other := tmp_path / "other").mkdir()
    for name in ("model_index.json", "model.json"):
        (other / name).write_text("{}")
    hub.publish("me/other", other)
    assert "install it with" in refused(run("pull", "me/other"), code=1)
    assert not hub.sent


def test_k8s_init_pins_a_model_on_the_hub(hub, tmp_path):
    succeeded("k8s", "init", "me/street", "--gpus", "L4:2", "--trial-stores", "--output", tmp_path / "overlay")
    config = yaml.safe_load((tmp_path / "overlay" / "serve_config.yaml").read_text())
    args = next(each["args"] for each in config["applications"] if each["name"] == "aiprod")
    assert args["weights"] == f"me/street@{next(iter(hub.commits['me/street']))}"
