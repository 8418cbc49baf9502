"""How the clips of a new model become spans, are held out and sorted, and what its VAE begins with."""

import random
import shutil
from collections import Counter
from dataclasses import replace
from pathlib import Path
from unittest.mock import Mock

import numpy as np
import pytest
import torch
from einops import rearrange

from aiprod.training.objectives.base import Workspace
from aiprod.training.objectives.vae import VAEObjective
from aiprod.training.pretrain import audio
from aiprod.training.pretrain.curriculum import Difficulty, measure_difficulty, spans_of_phase
from aiprod.training.pretrain.footage import Span, check_footage, footage_warnings
from aiprod.training.pretrain.part_recipes import RECIPES
from aiprod.training.pretrain.parts import PHASES
from aiprod.training.pretrain.pixels import CropSource, FrameReader
from aiprod.training.pretrain.recipe import apply_user_settings, default_fields
from aiprod.training.pretrain.sizes import Crop
from aiprod.training.pretrain.sources import SpanPool
from aiprod_components.errors import InvalidMediaError, InvalidRequestError
from aiprod_components.media import films
from aiprod_components.media.films import read_film
from aiprod_components.media.frames import to_unit
from aiprod_components.values import VideoShape
from tests.support.aiprod.training.awkward import moving, tone, write
from tests.support.aiprod.training.new_models import SIZE, Watching, real_frames


def recipe_for(data, size="tiny", **user_settings):
    user_settings = {"new_model": size, "data": str(data), "output": "model", "device": "cpu", "size": SIZE, "threads": 1, **user_settings}
    return apply_user_settings(default_fields(size, user_settings), user_settings, chosen=())


def some_spans(count):
    return [Span(Path(), f"{number:03}", (f"caption {number}",), 0, VideoShape(17, 64, 64, 16.0), False) for number in range(count)]


def test_the_phases_have_the_batches_and_rates_of_the_specification():
    parts = recipe_for("clips", "specified").parts
    found = [(parts[phase].batch, parts[phase].learning_rate) for phase in PHASES]
    assert found == [(16, 1e-4), (12, 5e-5), (12, 5e-5), (8, 1e-5), (4, 1e-6)]


def test_a_small_gpu_keeps_the_batch_by_adding_up_gradients():
    recipe = recipe_for("clips", compound={"at_once": 5})
    assert (recipe.parts["compound"].micro_batch, RECIPES["compound"](recipe, "compound").accumulation) == (4, 3)


def test_spans_cover_a_clip_from_its_first_frame_to_its_last(tmp_path):
    write(tmp_path / "clips/long.mp4", moving(45), heard=False)
    write(tmp_path / "apart/other.mp4", moving(17, colour=90), heard=False)
    spans = check_footage(recipe_for(tmp_path / "clips", held_out=str(tmp_path / "apart")), Watching()).trained
    assert [span.start for span in spans] == [0, 14, 28]
    last = FrameReader(spans).frames(spans[-1])[-1]
    assert (last.float() - torch.from_numpy(moving(45)[-1])).abs().mean() < 3  # as far as H.264 keeps it


def test_small_clips_share_a_process_and_a_damaged_one_harms_no_other(tmp_path, monkeypatch):
    files = [tmp_path / f"{number}.mp4" for number in range(5)]
    for number, file in enumerate(files):
        write(file, moving(17, colour=50 * number), heard=False)
    spans = [Span(file, f"{number}" * 64, (), 0, VideoShape(17, 64, 64, 16.0), False) for number, file in enumerate(files)]
    expected = [torch.from_numpy(read_film(span.file, span.video)) for span in spans]
    files[2].write_bytes(b"no video")
    starts = Mock(wraps=films.read_in_sandbox)
    monkeypatch.setattr(films, "read_in_sandbox", starts)
    reader = FrameReader(spans)
    assert all(torch.equal(reader.frames(spans[number]), expected[number]) for number in (4, 0, 1, 3))
    assert starts.call_count == 1
    with pytest.raises(InvalidMediaError, match=r"2\.mp4"):
        reader.frames(spans[2])


def test_all_spans_of_a_long_clip_are_trained_unless_a_run_was_begun_with_sixteen(tmp_path):
    frames = np.concatenate([moving(17, colour=250 - 10 * number) for number in range(20)])
    write(tmp_path / "clips/long.mp4", frames, heard=False)
    write(tmp_path / "apart/other.mp4", moving(17, colour=90), heard=False)
    recipe = recipe_for(tmp_path / "clips", held_out=str(tmp_path / "apart"))
    spans = check_footage(recipe, Watching()).trained
    assert [span.start for span in spans] == list(range(0, len(frames), 17))
    assert torch.equal(
        FrameReader(spans).frames(spans[-1]), torch.from_numpy(read_film(spans[0].file, VideoShape(340, 64, 64, 16.0))[-17:])
    )
    earlier = type(recipe).model_validate(recipe.model_dump(exclude={"max_spans"}))
    assert check_footage(earlier, Watching()).trained == spans[:16]


def test_held_out_clips_are_never_trained_and_audio_is_on_both_sides(tmp_path):
    for number in range(10):
        write(tmp_path / f"{number}.mp4", moving(17, colour=100 + 10 * number), heard=number < 2, samples=tone(0, 1))
    shutil.copy(tmp_path / "0.mp4", tmp_path / "again.mp4")
    (tmp_path / "again.txt").write_text("the same clip with another caption")
    footage = check_footage(recipe_for(tmp_path), Watching())
    trained, held_out = ({span.digest for span in spans} for spans in (footage.trained, footage.held_out))
    assert (len(trained), len(held_out), trained & held_out) == (9, 1, set())
    assert footage.has_audio and footage.held_out[0].has_audio


def test_spans_after_a_damage_of_the_audio_are_not_taken_for_silence(tmp_path, monkeypatch):
    def break_off(file, times):
        yield np.ones((2, 4800), np.float32)
        raise InvalidMediaError("a.mp4 is damaged")

    monkeypatch.setattr(audio, "stream_film_audio", break_off)
    (file := tmp_path / "a.mp4").touch()
    spans = [replace(some_spans(1)[0], file=file, start=start) for start in (0, 17)]
    store = audio.AudioStore(tmp_path / "sounds", 16_000)
    store.add(spans, watch=lambda done: None)
    assert list(map(store.is_damaged, spans)) == [False, True]


def test_two_clips_are_enough_and_one_is_not(tmp_path):
    write(tmp_path / "a.mp4", moving(17), samples=tone(0, 1))
    with pytest.raises(InvalidRequestError, match="fewer than two videos"):
        check_footage(recipe_for(tmp_path), Watching())
    write(tmp_path / "b.mp4", moving(17, colour=90), heard=False)
    footage = check_footage(recipe_for(tmp_path), Watching())
    assert [span.has_audio for span in (*footage.trained, *footage.held_out)] == [True, False]


def test_what_is_lost_of_a_clip_is_said(tmp_path):
    write(tmp_path / "upright.mp4", moving(17, height=128), heard=False)
    write(tmp_path / "wordy.mp4", moving(17, colour=90), caption="a square " * 500, heard=False)
    cropped, shortened = footage_warnings(check_footage(recipe_for(tmp_path), Watching()))
    assert "upright.mp4" in cropped and "size.width" in cropped
    assert "wordy.mp4" in shortened and "caption" in shortened


def test_a_folder_for_each_phase_decides_and_the_best_clips_may_be_copies(tmp_path):
    for number, name in enumerate(("1-simple", "2 Compound", "complex", "4-edge-cases")):
        write(tmp_path / "clips" / name / "a.mp4", moving(17, colour=100 + 30 * number), caption=name, heard=False)
    shutil.copytree(tmp_path / "clips/complex", tmp_path / "clips/5-best")
    write(tmp_path / "apart/other.mp4", moving(17, colour=20), heard=False)
    footage = check_footage(recipe_for(tmp_path / "clips", held_out=str(tmp_path / "apart")), Watching())
    found = [spans_of_phase(phase, footage.trained, folders=footage.folders, measures=None) for phase in PHASES]
    assert [span.captions[0] for (span,) in found] == ["1-simple", "2 Compound", "complex", "4-edge-cases", "complex"]


def test_without_folders_the_phases_take_ever_harder_clips():
    spans = some_spans(100)

    def numbers(phase):
        own = spans_of_phase(phase, spans, folders={}, measures=lambda span: Difficulty(*[int(span.digest)] * 3))
        return [int(span.digest) for span in own]

    # The specification's hours: 30; 20 and 10 hard ones; 30 and 10 hard ones; 20.
    assert [numbers(phase) for phase in list(PHASES)[:4]] == [list(range(*ends)) for ends in ((30,), (20, 50), (40, 80), (80, 100))]
    assert len(numbers("refinement")) == 15


def test_motion_and_changing_light_are_measured():
    street = torch.from_numpy(real_frames("bikes")[80:89])
    still = street[:1].expand(9, -1, -1, -1)
    fading = (still * torch.linspace(1.5, 0.5, 9).view(9, 1, 1, 1)).clamp(max=255).byte()
    of_street, of_still, of_fading = (measure_difficulty(frames, to_unit(frames[None])) for frames in (street, still, fading))
    assert of_street.motion > of_still.motion == 0
    assert of_fading.light > of_still.light


def test_a_long_scene_does_not_crowd_out_a_short_one():
    spans = [replace(span, captions=("short" if number == 0 else "long",)) for number, span in enumerate(some_spans(82))]
    drawn = Counter(span.captions[0] for span in SpanPool("half", spans, rows=4000).draw(random.Random(0)))
    assert drawn["short"] / 4000 == pytest.approx(1 / (1 + 81**0.5), abs=0.02)


@pytest.mark.slow
def test_a_new_vae_begins_above_the_best_linear_code_of_blocks_on_an_unseen_film(tmp_path):
    films = [torch.from_numpy(real_frames(name, width=128, height=96)) for name in ("bikes", "bigbuckbunny")]
    unseen = to_unit(torch.from_numpy(real_frames("carphone_pristine", width=128, height=96)[None, :33]))
    spans = [replace(span, video=VideoShape(len(film), 96, 128, 16.0)) for span, film in zip(some_spans(2), films, strict=True)]

    class Reader:
        threads = 1

        def decode_ahead(self, spans):
            pass

        def frames(self, span):
            return films[spans.index(span)]

    recipe = RECIPES["vae"](recipe_for("clips", steps=64), "vae")
    objective = VAEObjective(recipe, Workspace("aiprod", tmp_path, tmp_path), CropSource(Reader(), spans, [], Crop(9, 64), rows=8))
    with torch.no_grad():
        objective.prepare()
        ours = (objective.model.decode(objective.model.encode(unseen)) - unseen)[:, :, 1:].square().mean()

    def blocks(frames):
        return rearrange(
            frames[:, :, 1 : 1 + (frames.shape[2] - 1) // 4 * 4], "1 c (T t) (H h) (W w) -> (T H W) (t h w c)", t=4, h=16, w=16
        )

    fitted = torch.cat([blocks(to_unit(film[None])) for film in films])
    mean = fitted.mean(dim=0)
    basis = torch.svd_lowrank(fitted - mean, q=96, niter=6)[2][:, :64]
    theirs = ((blocks(unseen) - mean) @ basis @ basis.T + mean - blocks(unseen)).square().mean()
    assert ours < theirs
