"""The family `aiprod` takes its sizes, its defaults and its tokenizer from the folder of a trained model."""

import json
import shutil
from itertools import pairwise

import pytest

from aiprod_components.architectures import make_family
from aiprod_components.errors import CheckpointError
from aiprod_components.families.model_file import VideoSize
from aiprod_components.pipelines import parse_request
from testbed.models.tiny_aiprod import CHANNELS, MODEL, write_model


@pytest.fixture(scope="module")
def folder(tmp_path_factory):
    return write_model(tmp_path_factory.mktemp("model"))


def family_of(folder):
    return make_family("aiprod", weights=str(folder))


def calls_of(family, **fields):
    plan = parse_request({"prompt": "a street", **fields}, family=family).plan(family)
    return {step.name: step.call for step in plan.steps}


def test_sizes_come_from_the_configs_of_the_networks(folder):
    family = family_of(folder)
    assert (family.grid.channels, family.attention_blocks, family.title) == (CHANNELS, 3, MODEL.title)


def test_a_users_model_is_not_called_ours(folder):
    assert "Averroes" not in family_of(folder).licence


def test_the_default_request_is_what_the_model_was_trained_for(folder):
    calls = calls_of(family_of(folder))
    draft, refined = calls["draft"], calls["refined"]
    assert (refined.video.width, refined.video.height, refined.video.num_frames) == (96, 64, 17)
    assert (draft.video.width, draft.video.height, draft.video.frame_rate) == (48, 32, 16)
    assert (draft.sampling.num_inference_steps, draft.sampling.guidance.scale) == (3, 2.5)
    assert refined.sampling.sigmas == MODEL.refinement_sigmas
    assert calls_of(family_of(folder), pipeline="distilled")["draft"].sampling.sigmas == MODEL.distilled_sigmas


def test_one_stage_makes_the_default_video_or_its_draft(folder):
    video = calls_of(family_of(folder), pipeline="ti2vid_one_stage")["draft"].video
    assert (video.width, video.height) == (96, 64)
    assert calls_of(family_of(folder), pipeline="ti2vid_one_stage", width=48, height=32)["draft"].video.height == 32


def test_the_shift_is_the_same_at_every_size(folder):
    shift = family_of(folder).sampling.shift
    assert shift.at(10) == shift.at(100_000) == MODEL.shift


def test_limits_admit_a_model_beyond_the_specified_ones(tmp_path):
    video = VideoSize(width=2560, height=1440, num_frames=201, frame_rate=24)
    model = MODEL.model_copy(update={"video": video, "num_inference_steps": 120})
    family = family_of(write_model(tmp_path, networks=("upsampler", "refiner"), model=model))
    assert "refined_3" in calls_of(family, num_frames=561)


def test_a_folder_in_training_has_the_stages_that_are_there(tmp_path):
    family = family_of(write_model(tmp_path, networks=("vae",)))
    assert family.grid.channels == CHANNELS
    assert family.has("raft") and not family.has("denoiser")
    assert family.fingerprint


def test_weights_without_the_file_keep_the_specified_defaults(tmp_path):
    (write_model(tmp_path, networks=("vae",)) / "model.json").unlink()
    family, specified = family_of(tmp_path), family_of("random")
    assert (family.video, family.sampling, family.limits) == (specified.video, specified.sampling, specified.limits)
    assert family.chaining.spans(121, family.grid, frame_rate=24) == [(0, 97), (88, 121)]


def test_the_tokenizer_moves_with_the_folder(folder, tmp_path, monkeypatch):
    moved = shutil.copytree(folder, tmp_path / "moved")
    monkeypatch.chdir(tmp_path)
    assert family_of("moved").fingerprint == family_of(folder).fingerprint
    assert family_of("moved").truncation("a" * 40) == "aiprod reads 32 tokens of a prompt, and this has 41"
    (moved / "tokenizer" / "tokenizer_config.json").write_text("{}")
    assert family_of(moved).fingerprint != family_of(folder).fingerprint


def test_weights_without_the_file_find_a_tokenizer_in_the_working_directory(tmp_path, monkeypatch):
    weights = write_model(tmp_path / "weights", networks=("text_encoder",))
    (weights / "model.json").unlink()
    (weights / "tokenizer").rename(tmp_path / "tokenizer")
    monkeypatch.chdir(tmp_path)
    assert family_of(weights).truncation("a" * 40)


def written(**changes):
    return json.dumps(MODEL.model_dump() | changes)


@pytest.mark.parametrize(
    ("content", "fault"),
    [
        (written()[:40], "cannot be read as JSON"),
        ("[]", "the file: Input should be a valid dictionary"),
        ("{}", "title is missing"),
        (written(shfit=1), "shfit is unknown; did you mean shift"),
        (written(shift=float("nan")), "shift: Input should be a finite number"),
        (written(distilled_sigmas=[1.0, 0.5]), "distilled_sigmas: must end in 0"),
        (written(video=MODEL.video.model_dump() | {"width": 80}), "video.width must be a multiple of 32 for this pipeline, got 80"),
        (written(video=MODEL.video.model_dump() | {"num_frames": 16}), "video.num_frames must be 1 . a multiple of 4"),
    ],
    ids=["cut", "list", "empty", "misspelt", "nan", "sigmas", "width", "frames"],
)
def test_a_damaged_file_is_refused_with_its_fault(tmp_path, content, fault):
    (tmp_path / "model.json").write_text(content)
    with pytest.raises(CheckpointError, match=rf"model\.json is damaged .*{fault}.*copy it again"):
        family_of(tmp_path)


def spans_of(family, num_frames, extends=()):
    return family.chaining.spans(num_frames, family.grid, frame_rate=24, extends=extends)


def test_long_videos_of_new_models_have_equal_chunks(folder):
    assert spans_of(family_of("random"), 121) == [(0, 65), (56, 121)]
    assert spans_of(family_of(folder), 37) == [(0, 17), (8, 25), (16, 33), (24, 37)]


def test_equal_chunks_are_as_few_as_full_ones_and_cover_every_length():
    family = family_of("random")
    for num_frames in range(1, family.limits.max_frames + 1, 4):
        spans = spans_of(family, num_frames)
        lengths = [end - start for start, end in spans]
        assert len(spans) == max(-(-(num_frames - 9) // 88), 1)
        assert (spans[0][0], spans[-1][1]) == (0, num_frames)
        assert max(lengths) <= min(min(lengths) + 4, 97)
        assert all(before[1] - after[0] == 9 for before, after in pairwise(spans))


def test_an_extension_keeps_the_equal_chunks_of_its_sources():
    family = family_of("random")
    longer = spans_of(family, 241, extends=(121,))
    assert longer == [*spans_of(family, 121), (112, 181), (172, 241)]
    assert spans_of(family, 245, extends=(121, 241)) == [*longer, (232, 245)]
