"""One command leads from real clips to a folder that offers all five pipelines."""

import itertools
import json
import math
import re
import shutil
from dataclasses import replace
from functools import partial
from types import SimpleNamespace

import av
import pytest
import torch
import yaml
from safetensors.torch import load_file

from aiprod import Keyframe, VideoGenerator, VideoSettings
from aiprod.training.model_upload import model_files
from aiprod.training.pretrain import quality, sizes, stage_2
from aiprod.training.pretrain.model_folder import ModelFolder, link_all
from aiprod.training.pretrain.parts import PARTS, PHASES, dependent_parts
from aiprod.training.pretrain.pixels import FrameReader, half_resolution
from aiprod.training.pretrain.planner import plan_model, record_run
from aiprod.training.pretrain.report import write_report
from aiprod.training.pretrain.run import train_model, training_of
from aiprod.training.pretrain.text import CachedPromptEncoder, HiddenStateCache
from aiprod_components.architectures import make_family
from aiprod_components.calls import EncodePrompt
from aiprod_components.errors import CheckpointError, InvalidRequestError
from aiprod_components.families.cameras import CAMERA_MOVES
from aiprod_components.local import LocalStages, NoProgress
from aiprod_components.media.frames import to_unit
from aiprod_components.models.text.video_vocabulary import match_terms
from aiprod_components.pipelines import parse_request
from aiprod_components.stages.reference import PreparedFrames, apply_estimators
from aiprod_components.values import VideoShape
from deployments.messages.receipts import applied_loras
from tests.support.aiprod.training.awkward import write
from tests.support.aiprod.training.new_models import (
    RABBIT,
    SIZE,
    STREET,
    TRAINED,
    Watching,
    plan,
    quick_wishes,
    real_frames,
    train,
    write_footage,
)
from tests.support.aiprod.training.ranks import on_ranks
from tests.support.aiprod.training.runs import Killed
from tests.support.commands import refused, run
from tests.support.components.models.estimators import write_depth_estimator, write_pose_estimator
from tests.support.components.models.t5 import write_mt5
from tests.support.parameters import slow_but

CPU = torch.device("cpu")


@pytest.fixture(scope="module")
def t5(tmp_path_factory):
    return write_mt5(tmp_path_factory.mktemp("mt5"))


@pytest.fixture(scope="module")
def footage(tmp_path_factory):
    return write_footage(tmp_path_factory.mktemp("footage"))


@pytest.fixture(scope="module")
def made(footage, t5, tmp_path_factory):
    """The whole road, as a user types it."""
    place = tmp_path_factory.mktemp("made")
    settings = [f"text_encoder={t5}", "threads=1", "precision=float32", "device=cpu", *(f"{part}.batch=2" for part in TRAINED)]
    settings += [f"size.{name}={value}" for name, value in SIZE.items()]
    options = ["--new-model", "tiny", "--output", place / "model", "--folder", place / "run", "--steps", 2, "--prompt", "a shown street"]
    result = run("train", *map(str, (footage, *options, *settings)))
    assert result.exit_code == 0, result.output
    return SimpleNamespace(model=place / "model", run=place / "run", said=result.stderr)


@pytest.fixture
def copied(made, tmp_path):
    """A finished run that a test may change."""
    model, folder = (shutil.copytree(each, tmp_path / each.name) for each in (made.model, made.run))
    recipe = yaml.safe_load((folder / "recipe.yaml").read_text())
    (folder / "recipe.yaml").write_text(yaml.safe_dump(recipe | {"output": str(model)}))
    return SimpleNamespace(model=model, run=folder)


def weights_in(model):
    return {str(file.relative_to(model)): file.read_bytes() for file in model.rglob("*.safetensors")}


def test_a_perfect_score_of_0_counts_as_measured(copied, monkeypatch):
    monkeypatch.setattr(quality, "compare_videos", lambda *_, **__: SimpleNamespace(lpips=0.0, fvd=0.0))  # a stand-in for the judges
    planned = plan_model(copied.run, {}, parts=(), folder=None, watcher=Watching())
    planned = replace(planned, recipe=planned.recipe.model_copy(update={"alexnet": "alexnet.pth", "i3d": "i3d.pt"}))
    measured = quality.measure_quality(planned, FrameReader(planned.footage.held_out), Watching())
    assert (measured.lpips, measured.fvd) == (0, 0)


def test_every_part_reports_a_loss_on_held_out_clips(made):
    for part in TRAINED:
        losses = json.loads((made.run / part / "result.json").read_text())["held_out"]
        assert losses and all(map(math.isfinite, losses.values())), part
    assert made.said.count("held-out loss") == len(TRAINED)


def test_the_folder_makes_videos_with_audio_in_all_five_pipelines(made, footage, tmp_path):
    moved = shutil.copytree(made.model, tmp_path / "elsewhere")
    with VideoGenerator.from_pretrained(moved, device="cpu") as generator:
        generator.generate(STREET, VideoSettings(num_frames=1, output_format="png")).save(image := tmp_path / "still.png")
        followed = {"reference_video": footage / "rabbit-1.mp4", "size": "64x64"}  # a size asks for the crop
        asked = [
            ("ti2vid_two_stages", {"num_frames": 29, "num_inference_steps": 2}),
            ("ti2vid_one_stage", {"num_frames": 17, "num_inference_steps": 2}),
            ("distilled", {"num_frames": 17}),
            ("ic_lora", {"num_frames": 17, "control": "canny", **followed}),
            ("ic_lora", {"num_frames": 5, "control": "flow", **followed}),
            ("keyframe_interpolation", {"num_frames": 17, "num_inference_steps": 2, "keyframes": (Keyframe(image, 16),)}),
        ]
        for pipeline, fields in asked:
            generator.generate(STREET, VideoSettings(model=f"aiprod/{pipeline}", **fields)).save(tmp_path / "video.mp4")
            with av.open(tmp_path / "video.mp4") as video:
                assert (video.streams.video[0].frames, len(video.streams.audio)) == (fields["num_frames"], 1), pipeline


def test_accelerated_requests_skip_passes_by_the_models_own_table(made):
    with VideoGenerator.from_pretrained(made.model, device="cpu") as generator:
        assert not generator.generate(STREET, VideoSettings(acceleration="regular")).warnings
    (table,) = json.loads((made.model / "magnitudes.json").read_text())
    assert len(table["unconditional"]) == json.loads((made.model / "model.json").read_text())["num_inference_steps"]


@pytest.mark.parametrize("cameras", slow_but(["camera_jib_up", "cameras"], "camera_jib_up"))
def test_a_finished_model_gets_the_optional_loras(cameras, copied, footage, tmp_path):
    args = {"depth_estimator": str(write_depth_estimator(tmp_path / "d")), "pose_estimator": write_pose_estimator(tmp_path / "p", score=1)}
    settings = [f"{part}.{name}=2" for part in (cameras, "depth", "pose", "detail") for name in ("steps", "batch")]
    result = run("train", str(copied.run), *settings, *(f"{name}={folder}" for name, folder in args.items()))
    assert result.exit_code == 0, result.output
    family = make_family("aiprod", weights=str(copied.model), **args)
    assert {lora.camera for lora in family.loras.values()} - {None} == (set(CAMERA_MOVES) if cameras == "cameras" else {"jib_up"})
    assert all(family.lora(name).control == name for name in ("depth", "pose", "detail"))
    (call,) = (
        step.call for step in parse_request({"prompt": "a street, jib up"}, family=family).plan(family).steps if step.stage_id == "denoiser"
    )
    assert [lora["name"] for lora in applied_loras(call)] == ["camera_jib_up"]
    card = (copied.model / "README.md").read_text()
    assert all(words in card for words in ("`jib_up`", "--arg depth_estimator=FOLDER", "captions: English.")) and str(tmp_path) not in card
    with pytest.raises(InvalidRequestError, match="--part depth --anew"):
        plan(copied.run, {"depth_estimator": "another/estimator"}, folder=None)

    # The references of training are what serving makes of the same frames.
    span = plan(copied.run, {}, folder=None).footage.held_out[0]
    frames = half_resolution(FrameReader([span]).frames(span))[None]
    for control in ("depth", "pose", "detail"):
        seen = apply_estimators(PreparedFrames(frames.clone(), (control,)), NoProgress(), family=family, device=CPU)
        (file,) = copied.run.glob(f"cache/latents/*/{control}*/*/{span.name}.safetensors")
        torch.testing.assert_close(load_file(file)["latents"], family.load("vae").encode(to_unit(seen))[0].half(), rtol=0.01, atol=0.01)


def test_a_missing_estimator_is_refused_before_any_part_is_trained(footage, t5, tmp_path):
    with pytest.raises(CheckpointError, match="depth_estimator /absent is not"):
        plan(footage, quick_wishes(t5, tmp_path / "model") | {"depth": {"steps": 1}, "depth_estimator": "/absent"}, folder=tmp_path / "run")


def test_the_design_of_a_begun_run_or_of_its_first_weights_cannot_change(made, footage, tmp_path):
    with pytest.raises(InvalidRequestError, match="was begun with design"):
        plan(made.run, {"design": {"skip": 0.9}}, folder=None)
    user_settings = {"new_model": "tiny", "output": str(tmp_path / "model"), "weights": str(made.model), "design": {"open_gates": False}}
    with pytest.raises(InvalidRequestError, match="leave design out"):
        plan(footage, user_settings, folder=tmp_path / "run")


def test_stage_2_may_change_its_steps_but_not_the_level_that_the_refiner_has_learnt(made):
    assert plan(made.run, {"refinement_sigmas": [0.1, 0.07, 0.03, 0]}, folder=None).parts_to_train == []
    with pytest.raises(InvalidRequestError, match="--part refiner --anew"):
        plan(made.run, {"refinement_sigmas": [0.8, 0.2, 0]}, folder=None)


def served_sigmas(model):
    return tuple(json.loads((model / "model.json").read_text())["refinement_sigmas"])


def test_the_model_gets_the_schedule_of_stage_2_that_wins_and_says_why(made, copied, monkeypatch):
    assert served_sigmas(made.model) == sizes.TINY.refinement_sigmas, "a trial compares nothing"
    monkeypatch.setattr(stage_2, "MIN_REFINER_STEPS", 1)
    # A stand-in for the metric, which rates the candidates by their order: bicubic enlargement wins.
    scores = itertools.count(0, -1)
    monkeypatch.setattr(quality, "measure_similarity", lambda frames, true: quality.Similarity(next(scores), 0.5))
    train(copied.run, {}, folder=None)
    assert served_sigmas(copied.model) == ()
    for file in (copied.model / "README.md", copied.run / "report.html"):
        assert all(words in file.read_text() for words in ("Stage 2 uses bicubic enlargement", "the refiner, 1 step")), file


def test_a_schedule_that_the_user_sets_is_not_compared(made, footage, t5, tmp_path):
    own = {"refinement_sigmas": list(sizes.TINY.refinement_sigmas)}
    assert plan(made.run, {}, folder=None).recipe.choose_stage_2
    assert not plan(made.run, own, folder=None).recipe.choose_stage_2
    assert not plan(footage, quick_wishes(t5, tmp_path / "model") | own, folder=tmp_path / "run").recipe.choose_stage_2


@pytest.mark.parametrize(("edit", "served"), [({"title": "Mine"}, ()), ({"refinement_sigmas": [0.33, 0]}, (0.33, 0))])
def test_the_winner_does_not_replace_a_schedule_that_the_user_wrote_into_the_model(edit, served, copied):
    file = copied.model / "model.json"
    file.write_text(json.dumps(json.loads(file.read_text()) | edit))
    planned = plan(copied.run, {}, folder=None)
    planned.recipe.preset.model.model_copy(update={"refinement_sigmas": ()}).write(planned.progress.model)
    ModelFolder(copied.model, planned.progress).install(replaceable_sigmas=stage_2.candidate_schedules(sizes.TINY.refinement_sigmas))
    assert served_sigmas(copied.model) == served


def test_a_run_from_a_model_without_stage_2_trains_a_refiner_for_the_usual_levels(copied, footage, tmp_path):
    file = copied.model / "model.json"
    file.write_text(json.dumps(json.loads(file.read_text()) | {"refinement_sigmas": []}))
    user_settings = {"new_model": "tiny", "output": str(tmp_path / "second"), "weights": str(copied.model)}
    assert plan(footage, user_settings, folder=tmp_path / "second-run").recipe.refinement_sigmas == sizes.TINY.refinement_sigmas


def test_a_run_from_first_weights_keeps_their_stage_2_and_only_the_optional_loras_that_it_trains(copied, footage, tmp_path):
    for name in ("camera_static", "detail"):
        shutil.copy(copied.model / "loras/canny.safetensors", copied.model / f"loras/{name}.safetensors")
    file = copied.model / "model.json"
    file.write_text(json.dumps(json.loads(file.read_text()) | {"refinement_sigmas": [0.7, 0.3, 0]}))
    user_settings = {"new_model": "tiny", "output": str(tmp_path / "second"), "weights": str(copied.model), "detail": {"steps": 1}}
    second = plan(footage, user_settings, folder=tmp_path / "second-run")
    second.folder.mkdir()
    training_of(second).begin(Watching())
    assert second.recipe.refinement_sigmas == (0.7, 0.3, 0)
    assert {lora.stem for lora in second.folder.glob("text/weights/loras/*")} == {"distilled", "canny", "flow", "detail"}


def test_the_terms_of_the_captions_are_learnt_and_the_t5_is_not(made):
    before, after = (load_file(folder / "text_encoder.safetensors") for folder in (made.run / "text/weights", made.model))
    changed = {name for name in before if not torch.equal(before[name].float(), after[name].float())}
    assert changed == {"terms.weight", "project.weight", "project.bias"}
    learnt = set(after["terms.weight"].any(dim=1).nonzero().flatten().tolist())
    assert learnt == {match.term + 1 for caption in (STREET, RABBIT) for match in match_terms(caption)}
    assert len(learnt) == 2


def test_the_server_encodes_a_caption_as_training_did(made):
    served = LocalStages(make_family("aiprod", weights=str(made.model)), device=CPU)["text_encoder"]
    prompts = CachedPromptEncoder(HiddenStateCache(made.run / "cache/captions"), made.model, learns=False, device=CPU)
    trained = prompts.encode([STREET], video=VideoShape(1, 32, 32, 16.0))
    torch.testing.assert_close(served.run(EncodePrompt(STREET, None), NoProgress()).embeds, trained.prompt_embeds)


def test_what_is_published_has_figures_but_no_caption_path_or_optimizer_state(made, t5):
    files = model_files(made.model, repository="me/street")
    assert set(files) == {str(file.relative_to(made.model)) for file in made.model.rglob("*") if file.is_file()}
    card = files["README.md"].decode()
    assert all(words in card for words in ("aiprod serve me/street", "PSNR", "SSIM 0.98 or more", "a shown street", "samples/0.mp4"))
    for file in (file for file in made.model.rglob("*") if file.is_file()):
        content = file.read_bytes()
        assert b"secret" not in content and str(t5.parent).encode() not in content, file
    assert not list(made.run.rglob("checkpoint*.pt"))


def test_the_report_shows_the_vae_and_videos_of_each_phase_while_the_run_goes_on(made, copied):
    for part in {"refinement", *dependent_parts(["refinement"])}.intersection(TRAINED):
        shutil.rmtree(copied.run / part)
    write_report(plan(copied.run, {}, folder=None))
    page = (copied.run / "report.html").read_text()
    assert f"SSIM {json.loads((made.run / 'vae/result.json').read_text())['ssim']:.3f}" in page
    for file in ("vae/samples/decoded/0.mp4", "simple/samples/000002/0.mp4", "edge_cases/samples/000002/0.mp4"):
        assert f'src="{file}"' in page
        with av.open(copied.run / file) as video:
            assert video.streams.video[0].frames == SIZE["num_frames"]


def test_the_report_draws_the_caption_gain_over_all_phases_and_a_trial_raises_no_alarm(made):
    page = (made.run / "report.html").read_text()
    assert re.search(r"caption gain in %, all phases: \S+ to \S+ steps 2 to 10", page)
    assert made.said.count("caption gain") == len(PHASES)
    assert "does not follow" not in page + made.said


def test_the_report_warns_of_a_denoiser_that_does_not_follow_captions(copied):
    with (copied.run / "refinement/log.jsonl").open("a") as log:
        log.write(json.dumps({"step": 600, "caption_gain": 0.0, "caption_gain_standard_error": 0.0}) + "\n")
    write_report(plan(copied.run, {}, folder=None))
    assert "does not follow captions after 608 steps" in (copied.run / "report.html").read_text()


def test_the_report_shows_held_out_clips_beside_videos_for_their_captions(made):
    page = (made.run / "report.html").read_text()
    assert "secret" in page and "SSIM 0.98 or more" in page
    assert all(f"samples/{kind}/0.mp4" in page and (made.run / f"samples/{kind}/0.mp4").is_file() for kind in ("true", "decoded", "made"))


@pytest.mark.parametrize("parts", [("compound",), pytest.param(tuple(TRAINED), marks=pytest.mark.slow)], ids=["once", "in every part"])
def test_a_killed_run_goes_on_to_the_same_weights(parts, made, footage, t5, tmp_path):
    user_settings = quick_wishes(t5, tmp_path / "model") | {"save_every_seconds": 1e-9}
    chosen = ("vae", "denoiser") if len(parts) == 1 else ()
    for part in parts:
        with pytest.raises(Killed):
            train(footage, user_settings, folder=tmp_path / "run", parts=chosen, watcher=Watching(kills=PARTS[part].title))
    train(tmp_path / "run", {}, folder=None, parts=chosen, watcher=(watcher := Watching()))
    assert f"{PARTS[parts[-1]].title} resumes from step 1 of 2" in watcher.said
    resumed = weights_in(tmp_path / "model")
    assert "denoiser.safetensors" in resumed
    assert resumed.items() <= weights_in(made.model).items()


@pytest.mark.slow
def test_a_finished_model_gets_a_tiny_decoder_only_when_it_is_named_and_then_serves_it(copied):
    recipe = yaml.safe_load((copied.run / "recipe.yaml").read_text())
    del recipe["parts"]["tiny_decoder"]
    (copied.run / "recipe.yaml").write_text(yaml.safe_dump(recipe))
    shutil.rmtree(copied.run / "tiny_decoder")
    (copied.model / "tiny_decoder.safetensors").unlink()
    assert plan(copied.run, {}, folder=None).parts_to_train == []
    before = weights_in(copied.model)
    result = run("train", str(copied.run), "--part", "tiny-decoder", "--steps", "2")
    assert result.exit_code == 0 and "is ready" in result.stderr, result.output
    assert {name for name, _ in weights_in(copied.model).items() ^ before.items()} == {"tiny_decoder.safetensors"}
    with VideoGenerator(copied.model, device="cpu") as generator:
        settings = VideoSettings(model="aiprod/ti2vid_one_stage", num_frames=5, num_inference_steps=1, acceleration="regular")
        assert generator.generate(STREET, settings).timings[-1].left_out == "the VAE's decoder"


def test_a_part_that_begins_anew_is_set_aside_and_the_model_stays_until_its_successor_is_whole(copied):
    before = weights_in(copied.model)
    result = run("train", str(copied.run), "--part", "upsampler", "--anew", "upsampler.learning_rate=0.01")
    assert "stays as it was, since its successor lacks refiner" in result.stderr, result.output
    assert weights_in(copied.model) == before
    for name in ("upsampler", "refiner"):
        assert (copied.run / f"set-aside/1/{name}/weights/{name}.safetensors").read_bytes() == before[f"{name}.safetensors"]
    assert plan(copied.run, {}, folder=None).parts_to_train == ["refiner"]


def test_an_unfinished_model_serves_until_each_network_has_a_successor_on_the_new_vae(footage, t5, tmp_path):
    model, folder = tmp_path / "model", tmp_path / "run"
    train(footage, quick_wishes(t5, model), folder=folder, parts=("vae", "simple"))
    before = weights_in(model)
    result = run("train", str(folder), "--part", "vae", "--anew", "vae.learning_rate=0.01")
    assert "stays as it was, since its successor lacks simple" in result.stderr, result.output
    assert weights_in(model) == before
    train(folder, {}, folder=None, parts=("simple",))
    assert weights_in(model) == weights_in(folder / "model")
    assert weights_in(model)["vae.safetensors"] != before["vae.safetensors"]


def test_a_command_with_anew_that_is_repeated_after_a_crash_resumes(copied):
    def planned():
        return plan_model(copied.run, {"save_every_seconds": 1e-9}, parts=["vocoder"], folder=None, watcher=Watching(), anew=True)

    with pytest.raises(Killed):
        train_model(planned(), watcher=Watching(kills=PARTS["vocoder"].title))
    assert (planned().parts_to_train, planned().outdated) == (["vocoder"], [])


def test_steps_for_a_group_begin_no_part_anew(made):
    with pytest.raises(InvalidRequestError, match="add --part simple --anew"):
        plan(made.run, {"steps": 1}, folder=None, parts=["denoiser"])


def test_a_part_does_not_go_on_beneath_one_that_has_stopped_halfway(copied):
    (copied.run / "canny/result.json").unlink()
    torch.save({"step": 1}, copied.run / "canny/checkpoint.pt")
    with pytest.raises(InvalidRequestError, match="canny has stopped halfway"):
        plan(copied.run, {"steps": 9}, folder=None, parts=["complex"])


@pytest.mark.slow
def test_parts_that_were_set_aside_can_be_copied_back(copied):
    before = weights_in(copied.model)
    assert run("train", str(copied.run), "--part", "refiner", "refiner.learning_rate=0.01").exit_code == 0
    assert {name for name, _ in weights_in(copied.model).items() ^ before.items()} == {"refiner.safetensors"}
    shutil.rmtree(copied.run / "refiner")
    shutil.copytree(copied.run / "set-aside/1", copied.run, dirs_exist_ok=True)
    assert train(copied.run, {}, folder=None).parts_to_train == []
    assert weights_in(copied.model) == before


def test_more_steps_of_a_phase_make_the_networks_that_run_with_the_denoiser_adapt(made):
    rounds = plan(made.run, {"complex": {"steps": 30, "learning_rate": 0.1}}, folder=None).rounds
    adapting = dict.fromkeys(("refiner", "distilled", "canny", "flow", "sound", "listening"), 1)
    assert {part: each.steps for part, each in rounds.items()} == {"complex": 28, **adapting}


def moved_by(before, after):
    """Return the largest change of a weight, for each file of two models."""
    files = [file.relative_to(before) for file in before.rglob("*.safetensors")]
    pairs = {str(file): (load_file(before / file), load_file(after / file)) for file in files}
    return {file: max((old[name].float() - new[name].float()).abs().max().item() for name in old) for file, (old, new) in pairs.items()}


@pytest.mark.slow
@pytest.mark.parametrize("road", ["more steps", "weights"])
def test_a_finished_model_goes_on_with_new_footage_from_all_of_its_weights(road, made, copied, footage, tmp_path):
    more = shutil.copytree(footage, tmp_path / "more")
    write(more / "street-3.mp4", real_frames("bikes")[80:110], caption="Another street", heard=False)
    # At this rate two steps of Muon move no weight by 0.01. Networks that began anew, with another seed, would differ by far more.
    settings = [f"{part}.{name}" for part in TRAINED for name in ("batch=2", "learning_rate=1e-3")]
    if road == "weights":
        model = tmp_path / "second"
        options = ["--new-model", "tiny", "--weights", made.model, "--output", model, "--folder", tmp_path / "second-run", "--steps", 2]
        result = run("train", *map(str, (more, *options, "seed=1", "threads=1", "precision=float32", *settings)))
    else:
        model = copied.model
        result = run("train", str(copied.run), f"data={more}", "--steps", "4", *settings)
    assert "is ready" in result.stderr, result.output
    moved = moved_by(made.model, model)
    del moved["preview.safetensors"]  # which is fitted whole
    assert all(0 < distance < 0.03 for distance in moved.values()), moved
    old, new = (load_file(folder / "vae.safetensors") for folder in (made.model, model))
    changed = {name.partition(".")[0] for name in old if not torch.equal(old[name], new[name])}
    assert changed == {"decoder", "filter"}  # both only decode, so the latents stay
    assert plan(copied.run, {}, folder=None).parts_to_train == []


@pytest.mark.slow
def test_two_ranks_train_every_part_as_one_process_does(footage, t5, tmp_path):
    def planned(name):
        user_settings = quick_wishes(t5, tmp_path / name) | {part: {"batch": 2, "learning_rate": 1e-3} for part in TRAINED}
        made = plan_model(footage, user_settings, parts=(), folder=tmp_path / f"{name}-run", watcher=Watching(), workers=2)
        made.folder.mkdir()
        training_of(made).begin(Watching())
        return training_of(made)

    planned("one").train_parts(Watching())
    on_ranks(partial(planned("two").train_parts, Watching()), meeting=tmp_path / "meeting")
    assert (tmp_path / "two/README.md").is_file()
    for part in TRAINED:
        alone, together = (json.loads((tmp_path / name / part / "result.json").read_text()) for name in ("one-run", "two-run"))
        assert together["held_out"] == pytest.approx(alone["held_out"], rel=1e-3), part  # gradients are added in another order


@pytest.mark.parametrize(
    ("user_settings", "field", "way_out"),
    [
        ({"steps": 1}, "vae.steps", "--part vae"),
        ({"refiner": {"learning_rate": 0.5}}, "refiner.learning_rate", "--part refiner"),
        ({"size": {"num_frames": 21}}, "size", "another --output"),
        ({"patch": 2}, "patch", "another --output"),
        ({"dimensions": {"width": 64}}, "dimensions", "another --output"),
        ({"sound": False}, "sound", "another --output"),
        ({"output": "second-model"}, "output", "another --folder"),
    ],
)
def test_other_settings_never_discard_a_trained_part_unasked(made, user_settings, field, way_out):
    with pytest.raises(InvalidRequestError, match=way_out) as caught:
        plan(made.run, user_settings, folder=None)
    assert caught.value.field == field


def test_a_run_follows_its_moved_model_but_writes_into_no_other_folder(copied, tmp_path):
    moved = copied.model.rename(tmp_path / "moved")
    assert plan(copied.run, {"output": str(moved)}, folder=None).parts_to_train == []
    (moved / "vae.safetensors").write_bytes(b"of another model")
    with pytest.raises(InvalidRequestError, match="is not empty"):
        plan(copied.run, {"output": str(moved)}, folder=None)


def test_a_copy_of_a_run_changes_the_finished_model_of_the_first_only_when_it_is_named(made, tmp_path):
    model, folder = (shutil.copytree(each, tmp_path / each.name) for each in (made.model, made.run))
    with pytest.raises(InvalidRequestError, match=r"is a copy of .* add --output"):
        plan(folder, {"complex": {"steps": 4}}, folder=None)
    for output in (made.model, model, tmp_path / "new"):
        assert plan(folder, {"output": str(output)}, folder=None).output == output


def test_what_a_killed_command_has_half_written_is_removed_and_in_no_runs_way(copied, footage, t5, tmp_path):
    places = (copied.model / "loras", copied.run / "model", tmp_path / "new")
    left = [place / ".model.json.0123abcd.partial" for place in places]
    for file in left:
        file.parent.mkdir(exist_ok=True)
        file.write_text("{")
    progress = plan(copied.run, {}, folder=None).progress
    link_all(progress.latest_weights(), progress.model)
    ModelFolder(copied.model, progress).install()
    assert list(tmp_path.rglob("*.partial")) == left[-1:]
    assert plan(footage, quick_wishes(t5, tmp_path / "new"), folder=tmp_path / "new-run").parts_to_train


@pytest.mark.parametrize("change", ["clip", "caption", "phase_share"])
def test_a_finished_model_is_not_ready_for_what_no_step_has_seen(change, made, footage, tmp_path):
    clips = shutil.copytree(footage, tmp_path / "clips")
    if change == "clip":
        write(clips / "new.mp4", real_frames("bikes", count=18), caption="Another street", heard=False)
    for caption in clips.glob("*.txt") if change == "caption" else ():
        caption.write_text("A corrected caption")
    user_settings = {"data": str(clips)} | ({"phase_share": 0.9} if change == "phase_share" else {})
    with pytest.raises(InvalidRequestError, match=r"adding complex\.steps=4"):
        plan(made.run, user_settings, folder=None)
    assert "complex" in plan(made.run, user_settings | {"complex": {"steps": 4}}, folder=None).parts_to_train


@pytest.mark.parametrize("has_audio", [False, True])
def test_a_clip_that_was_trained_is_not_measured_as_held_out(has_audio, made, tmp_path):
    clip = next(span.file for span in plan(made.run, {}, folder=None).footage.trained if span.has_audio == has_audio)
    for file in (clip, clip.with_suffix(".txt")):
        shutil.copy(file, tmp_path)
    with pytest.raises(InvalidRequestError, match="which the run has trained on"):
        plan(made.run, {"held_out": str(tmp_path)}, folder=None)


def test_a_run_that_has_lost_its_audio_asks_for_the_clips(made, footage, tmp_path):
    clips = shutil.copytree(footage, tmp_path / "clips", ignore=shutil.ignore_patterns("rabbit-*"))
    with pytest.raises(InvalidRequestError, match="no trained clip has any now; put such a clip back"):
        plan(made.run, {"data": str(clips)}, folder=None)


def test_a_trial_does_not_pass_for_the_model(made, footage):
    user_settings = {"new_model": "tiny", "output": str(made.model)}
    assert plan(footage, user_settings | {"steps": 2}, folder=made.run).parts_to_train == []
    with pytest.raises(InvalidRequestError, match="is a trial"):
        plan(footage, user_settings, folder=made.run)


def test_what_the_user_has_edited_or_added_stays_when_a_finished_run_is_repeated(copied):
    for file, old, new in (("README.md", "has not named one yet", "names CC BY"), ("model.json", '"title": "', '"title": "My ')):
        (copied.model / file).write_text((copied.model / file).read_text().replace(old, new))
    shutil.copy(copied.model / "loras/flow.safetensors", copied.model / "loras/canny.safetensors")
    added = (copied.model / "samples/mine.mp4", copied.run / "samples/mine.mp4", copied.run / "report.html")
    for file in added:
        file.write_text("mine")
    before = {file: file.read_bytes() for file in (*added, *copied.model.rglob("*.*"))}
    train(copied.run, {"prompts": []}, folder=None)
    assert {file: file.read_bytes() for file in before} == before
    assert (copied.run / "card/README.md").is_file() and (copied.run / "report-2.html").is_file()
    with pytest.raises(InvalidRequestError, match=r"canny\.safetensors has been edited"):
        plan(copied.run, {"canny": {"steps": 3}}, folder=None)


@pytest.mark.parametrize("name", ["cache", "text", "model", "samples", "vae"])
def test_a_run_does_not_begin_among_the_users_folders_of_its_own_names(name, footage, t5, tmp_path):
    (tmp_path / "project" / name).mkdir(parents=True)
    with pytest.raises(InvalidRequestError, match="name another folder"):
        plan(footage, quick_wishes(t5, tmp_path / "model"), folder=tmp_path / "project")


def test_a_start_that_saved_nothing_binds_no_later_command(footage, t5, tmp_path):
    user_settings = quick_wishes(t5, tmp_path / "model")
    (folder := tmp_path / "run").mkdir()
    record_run(plan(footage, user_settings, folder=folder))
    del user_settings["steps"]
    assert plan(footage, user_settings, folder=folder).recipe.parts["vae"].steps == sizes.TINY.steps["vae"]
    with pytest.raises(InvalidRequestError, match="is not empty"):
        plan(footage, user_settings | {"output": str(footage)}, folder=folder)


def test_a_run_knows_its_clips_by_their_content(made, footage, tmp_path):
    moved = shutil.copytree(footage, tmp_path / "moved")
    for ending in ("mp4", "txt"):
        (moved / f"street-1.{ending}").rename(moved / f"a.{ending}")
    assert plan(made.run, {"data": str(moved)}, folder=None).parts_to_train == []


@pytest.mark.parametrize(
    ("words", "said"),
    [
        (["--new-model", "huge"], "tiny, small, specified, got 'huge'"),
        (["--part", "raft"], "raft needs labels that footage lacks"),
        (["--part", "refinr"], "did you mean refiner?"),
        (["--part", "refiner"], "add --part refinement"),
        (["size.width=100"], "size.width must be a multiple of 32 from 64 on, got 100; nearest is 96"),
        (["vae.steps=0"], "vae.steps"),
        (["--trigger", "zorb"], "--trigger is not for a new model"),
        (["--anew"], "--anew needs the parts"),
        (["--weights", "{footage}"], "leave text_encoder out"),
        (["i3d=nowhere.pt"], "nowhere.pt is no file"),
        (["i3d={footage}/street-1.txt"], "is not the TorchScript of I3D"),
        (["--prompt", " "], "prompt"),
        (["--output", "{footage}"], "is not empty"),
        (["--folder", "{model}/run"], "has your captions"),
        (["--folder", "{model}/.."], "for itself"),
        (["text_encoder={footage}"], "text_encoder {footage} is no folder of a model"),
    ],
)
def test_a_wrong_command_is_refused_before_anything_is_written(words, said, footage, t5, tmp_path):
    places = {"footage": footage, "model": tmp_path / "model"}
    usual = ["--new-model", "tiny", "--output", str(tmp_path / "model"), "--folder", str(tmp_path / "run"), f"text_encoder={t5}"]
    result = run("train", str(footage), *usual, "size.height=64", "size.width=64", *(word.format(**places) for word in words))
    assert said.format(**places) in refused(result, code=result.exit_code or 2)
    assert not any(tmp_path.iterdir())


@pytest.mark.slow
def test_every_part_takes_steps_at_the_specified_widths_and_256_channels(footage, t5, tmp_path, monkeypatch):
    """Only the number of blocks is smaller."""
    whole = sizes.SPECIFIED
    stream = replace(whole.sound_stream, sound=replace(whole.sound_stream.sound, attention_blocks=2))
    shallow = replace(whole, backbone=replace(whole.backbone, attention_blocks=2, convolution_blocks=1), sound_stream=stream)
    monkeypatch.setitem(sizes.SIZES, "specified", shallow)
    user_settings = quick_wishes(t5, tmp_path / "model") | {"new_model": "specified", "size": SIZE | {"frame_rate": 16}}
    user_settings |= {"checkpointing": True, "offloaded": True} | {part: {"batch": 2, "at_once": 1} for part in TRAINED}
    train(footage, user_settings, folder=tmp_path / "run")
    config = json.loads((tmp_path / "model/refiner.json").read_text())["config"]
    assert (config["width"], config["latent_channels"], config["patch"]) == (768, 256, 2)
    assert (tmp_path / "model/README.md").is_file()
