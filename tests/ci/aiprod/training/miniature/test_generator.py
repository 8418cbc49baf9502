"""`VideoGenerator` with the miniature, as a script uses it."""

import gc
import json
from concurrent.futures import ThreadPoolExecutor
from dataclasses import replace
from pathlib import Path

import numpy as np
import pytest
import torch
from PIL import Image

from aiprod import AiprodError, JobProgress, VideoGenerator, VideoSettings
from aiprod_components.media.decode import decode_video
from tests.support.commands import run

PROMPT = "a red ball"
TINY = VideoSettings(size="64x64", num_frames=5, num_inference_steps=2, seed=7)


@pytest.fixture(scope="module")
def generator():
    with VideoGenerator("miniature/ti2vid_one_stage") as made:
        yield made


@pytest.fixture(scope="module")
def video(generator):
    return generator.generate(PROMPT, TINY)


def live_weights() -> set[int]:
    return {id(each) for each in gc.get_objects() if type(each) is torch.nn.Parameter}


def test_it_saves_the_video_that_the_command_makes(video, tmp_path):
    options = ["--size", "64x64", "--frames", "5", "--steps", "2", "--seed", "7"]
    options += ["--model", "miniature/ti2vid_one_stage", "-o", str(tmp_path / "command.mp4")]
    result = run("generate", PROMPT, "--local", "--json", *options)
    assert video.frames_sha256 == json.loads(result.stdout)["frames_sha256"]
    assert decode_video(video.save(tmp_path / "ball.mp4").read_bytes()).shape == (5, 64, 64, 3)


def test_progress_names_every_planned_step_and_counts_the_samplers(generator):
    seen: list[JobProgress] = []
    generator.generate(PROMPT, TINY, on_progress=seen.append)
    planned = [step["name"] for step in generator.plan(PROMPT, TINY)["steps"]]
    assert list(dict.fromkeys(each.step for each in seen)) == planned
    assert [(each.done, each.total) for each in seen if each.stage == "denoiser"] == [(0, 0), (1, 2), (2, 2)]


@pytest.mark.parametrize("stop", [ValueError, KeyboardInterrupt])
def test_a_cancelled_video_leaves_no_lora_in_the_next(generator, video, stop):
    def cancel(progress: JobProgress) -> None:
        if progress.stage == "denoiser" and progress.done:
            raise stop

    with pytest.raises(stop):
        generator.generate(PROMPT, replace(TINY, loras={"distilled": 1.0}), on_progress=cancel)
    assert generator.generate(PROMPT, TINY).frames_sha256 == video.frames_sha256


def test_threads_take_turns(generator):
    seeds = []

    def make(seed: int) -> None:
        generator.generate(PROMPT, replace(TINY, seed=seed), on_progress=lambda _: seeds.append(seed))

    with ThreadPoolExecutor(2) as threads:
        list(threads.map(make, (1, 2)))
    assert seeds in (sorted(seeds), sorted(seeds, reverse=True))


def test_weights_are_loaded_once_and_released_at_the_end():
    gc.collect()
    others = live_weights()
    with VideoGenerator.from_pretrained(device="cpu") as generator:
        gc.collect()
        loaded = live_weights() - others
        generator.generate(PROMPT, TINY)
        assert loaded and loaded <= live_weights()
    assert live_weights() <= others


def test_the_result_warns_of_a_size_that_was_rounded(generator):
    image = generator.generate(PROMPT, replace(TINY, size="65x64", num_frames=1))
    assert image.media_type == "image/png"
    assert any("65x64" in warning for warning in image.warnings)


def test_options_reach_the_model():
    with pytest.warns(UserWarning, match=r"cache 0\.9"):
        assert VideoGenerator(cache=0.9, loras=None).describe()["id"] == "miniature"


@pytest.mark.parametrize("settings", [VideoSettings(pipeline="distilled"), VideoSettings(model="miniature/distilled")])
def test_settings_choose_another_pipeline(generator, settings):
    assert generator.plan(PROMPT, settings)["pipeline"] == "distilled"


@pytest.mark.parametrize(
    ("field", "value", "code"),
    [
        ("size", "large", "invalid_request"),
        ("model", "ltx2", "model_not_found"),
        ("first_frame_model", "flux", "invalid_request"),
    ],
)
def test_a_wrong_setting_is_named(generator, field, value, code):
    with pytest.raises(AiprodError, match=value) as caught:
        generator.generate(PROMPT, VideoSettings(**{field: value}))
    assert (caught.value.code, caught.value.field) == (code, field)


@pytest.mark.parametrize(
    ("field", "value", "code"),
    [
        ("model", "miniatur", "model_not_found"),
        ("model", Path("absent/folder"), "invalid_request"),
        ("weights", "/absent", "invalid_request"),
        ("loras", "/absent", "invalid_request"),
        ("loras", {"style": 1.0}, "invalid_request"),
        ("torch_dtype", torch.bfloat16, "invalid_request"),
        ("device", "cuda:99", "config_invalid"),
    ],
)
def test_a_wrong_argument_is_named_as_python_writes_it(field, value, code):
    with pytest.raises(AiprodError) as caught:
        VideoGenerator(**{field: value})
    assert (caught.value.code, caught.value.field) == (code, field)
    assert " --" not in f" {caught.value}"


@pytest.mark.parametrize("pipeline", ["distiled", "ti2vid_two_stages"])
def test_a_wrong_default_pipeline_is_refused_before_loading(pipeline):
    with pytest.raises(AiprodError, match=pipeline):
        VideoGenerator(f"miniature/{pipeline}", weights="random")  # which has no refiner


@pytest.mark.parametrize(
    ("field", "value"),
    [("image", Image.new("RGB", (64, 64))), ("seed", torch.Generator()), ("loras", ["distilled"])],
)
def test_a_setting_of_a_wrong_type_is_named(generator, field, value):
    with pytest.raises(AiprodError) as caught:
        generator.plan(PROMPT, VideoSettings(**{field: value}))
    assert (caught.value.code, caught.value.field) == ("invalid_request", field)


def test_settings_take_the_numbers_of_numpy_and_torch():
    tracks = [[(0, 8, 8), (4, 40, 40)]]
    plain = VideoSettings(seed=3, loras={"style": 0.5}, tracks=tracks)
    arrays = VideoSettings(seed=np.int64(3), loras={"style": torch.tensor(0.5)}, tracks=np.array(tracks))
    assert json.dumps(arrays.body(PROMPT)) == json.dumps(plain.body(PROMPT))


def test_an_image_that_it_made_can_start_a_video(generator, video):
    image = generator.generate("a blue square", replace(TINY, num_frames=1))
    started = generator.generate(PROMPT, replace(TINY, image=image.data))
    assert started.frames_sha256 != video.frames_sha256


def test_a_stream_is_returned_as_a_whole_video(generator, video):
    assert generator.generate(PROMPT, replace(TINY, stream=True)).frames_sha256 == video.frames_sha256


def test_a_draft_has_half_the_size(generator):
    settings = replace(TINY, pipeline="ti2vid_two_stages", size="128x128", draft=True)
    assert decode_video(generator.generate(PROMPT, settings).data).shape == (5, 64, 64, 3)
