"""Each clip is trained with the captions that its owner meant, or its line says what became of them."""

import json
import os
import shutil

import pytest
from typer.testing import CliRunner

from aiprod.cli.main import app
from aiprod.training.data.prompts import as_prompt
from aiprod.training.data.rows import read_rows
from aiprod.training.data.triggers import with_trigger, without_trigger
from aiprod.training.finetune.flow import FlowLoss
from aiprod.training.finetune.planner import plan_run
from aiprod.training.finetune.run import train_run
from aiprod_components.architectures import make_family
from aiprod_components.pipelines import parse_request
from tests.support.aiprod.training.runs import QUICK, Quiet


@pytest.fixture
def folder(clips, tmp_path):
    """a.mp4 and b.mp4, without captions."""
    (folder := tmp_path / "clips").mkdir()
    for number, name in enumerate(("a.mp4", "b.mp4")):
        shutil.copy(clips / f"{number}.mp4", folder / name)
    return folder


def write(folder, files):
    for name, content in files.items():
        (folder / name).parent.mkdir(exist_ok=True)
        (folder / name).write_bytes(content if isinstance(content, bytes) else content.encode())


def checked(source, *more):
    result = CliRunner().invoke(app, ["data", "check", str(source), "--json", *more])
    assert result.stdout, (result.output, result.exception)
    return {clip["video"]: clip for clip in json.loads(result.stdout)["clips"]}


def plan(source, *more):
    result = CliRunner().invoke(app, ["train", str(source), "--plan", "--folder", str(source.parent / "run"), *more])
    result.captions = [line.split(None, 1)[1] for line in result.stdout.splitlines() if line.startswith("caption")]
    return result


@pytest.mark.parametrize(
    ("trigger", "written", "trained", "preserved"),
    [
        ("sks", "a man asks the way", "sks, a man asks the way", "a man asks the way"),
        ("tok", "a token in Tokyo", "tok, a token in Tokyo", "a token in Tokyo"),
        ("cafe", "a cafe_bar, un cafe\u0301", "cafe, a cafe_bar, un cafe\u0301", "a cafe_bar, un cafe\u0301"),
        ("zorb", "A Zorb's hat", "A Zorb's hat", "A hat"),
        ("zorb", "two zorbs", "zorb, two zorbs", "two"),
        ("zorb", "[trigger] sees [TRIGGER]", "zorb sees zorb", "sees"),
        ("zorb", "一个zorb在走", "一个zorb在走", "一个 在走"),
        ("ゾルブ", "ゾルブが歩く", "ゾルブが歩く", "が歩く"),
        ("<sks>", "a <sks>dog", "a <sks>dog", "a dog"),
        ("ohwx man", "an ohwx woman", "ohwx man, an ohwx woman", "an ohwx woman"),
        (r"c++\1", "[trigger] walks", r"c++\1 walks", "walks"),
    ],
)
def test_a_trigger_is_a_whole_word(trigger, written, trained, preserved):
    assert (with_trigger(written, trigger), without_trigger(trained, trigger)) == (trained, preserved)


def test_the_plan_shows_the_trigger_in_its_place_and_asks_for_a_missing_one(folder):
    write(folder, {"a.txt": "a man asks the way", "b.txt": "[trigger] walks"})
    assert plan(folder, "--trigger", "sks").captions == ["sks, a man asks the way", "sks walks"]
    refused = plan(folder)
    assert refused.exit_code == 2 and "b.mp4 has [trigger]" in refused.stderr


@pytest.mark.parametrize(
    "table",
    [
        '{"a.mp4": ["a red ball", "a ball rolls"]}',
        '{"file_name": "a.mp4", "captions": ["a red ball", "", "a ball rolls", "a red ball"]}',
        "video,caption\na.mp4,\"['a red ball', 'a ball rolls']\"",
        "video,caption_1,caption_2\na.mp4,a red ball,a ball rolls",
        "video,caption,caption\na.mp4,a red ball,a ball rolls",
    ],
)
def test_a_clip_may_have_several_captions(table, folder):
    write(folder, {"table": table})
    assert [(row.name, row.captions) for row in read_rows(folder / "table")] == [("a.mp4", ("a red ball", "a ball rolls"))]


def test_each_step_draws_one_of_a_clips_captions(folder, monkeypatch):
    write(folder, {"captions.json": '{"a.mp4": ["a red ball", "a ball rolls"], "b.mp4": "a ring"}'})
    run = plan_run(folder, QUICK | {"steps": 8, "caption_dropout": 0}, folder=folder / "run", watcher=Quiet())
    asked, predict = [], FlowLoss._predict
    monkeypatch.setattr(FlowLoss, "_predict", lambda *given: asked.extend(given[-1]) or predict(*given))
    train_run(run, watcher=Quiet())
    assert len(run.used) == 2 and set(asked) == {"a red ball", "a ball rolls", "a ring"}


KEPT = {
    "DiffSynth": {"metadata.csv": "video,prompt\na.mp4,a ball\nb.mp4,a ring\n"},
    "Hugging Face": {"metadata.jsonl": '{"file_name": "b.mp4", "text": "a ring"}\n{"file_name": "./a.mp4", "text": "a ball"}\n'},
    "finetrainers": {"videos.txt": "a.mp4\nb.mp4\n", "prompts.txt": "a ball\r\na ring\r\n\r\n"},
    "CogVideoX": {"videos.txt": "a.mp4\n\nb.mp4", "prompt.txt": "a ball\n\na ring"},
    "kohya, without endings": {"captions.json": '{"a": {"caption": "a ball"}, "b": {"caption": "a ring"}}'},
    "a list and texts": {"videos.txt": "a.mp4\nb.mp4\n", "a.txt": "a ball", "B.TXT": "a ring"},
    "pandas, with an empty cell": {"metadata.csv": ",video,caption\n0,a.mp4,a ball\n1,B.MP4,\n", "b.txt": "a ring"},
}


@pytest.mark.parametrize("trainer", KEPT)
def test_a_dataset_of_another_trainer_is_read_by_its_folder_and_by_its_table(trainer, folder):
    write(folder, KEPT[trainer])
    for source in (folder, folder / next(iter(KEPT[trainer]))):
        rows = sorted((row.video.resolve(), row.caption, row.mask, row.error) for row in read_rows(source))
        assert rows == [(folder / "a.mp4", "a ball", None, ""), (folder / "b.mp4", "a ring", None, "")]


def test_a_table_in_a_subfolder_describes_that_and_its_masks_are_no_clips(folder):
    write(folder, {"metadata.csv": "video,caption,mask\na.mp4,a ball,b.mp4\n"})
    assert [(row.name, row.caption, row.mask) for row in read_rows(folder.parent)] == [("clips/a.mp4", "a ball", folder / "b.mp4")]


def test_lists_of_different_lengths_are_not_paired(folder):
    write(folder, {"videos.txt": "a.mp4\nb.mp4\n", "prompts.txt": "a ball\n"})
    assert "2 clips, and prompts.txt has 1" in checked(folder)["videos.txt"]["reason"]
    assert "videos.txt has no row" in plan(folder).stderr


def test_a_table_of_another_name_is_pointed_at(folder):
    write(folder, {"labels.csv": "video,caption\na.mp4,a ball\n"})
    assert "labels.csv has the captions" in plan(folder).stderr


def test_no_bad_row_ends_the_check(folder):
    rows = [
        {"video": "a.mp4", "caption": "\x1b[31ma ball\x1b[0m\0"},
        {"caption": "a ring"},
        {"video": "b.mp4", "caption": {"short": "a ring"}},
        {"video": "./b.mp4", "caption": "a ring", "mask": "gone.png"},
        {"video": "~nobody.mp4", "caption": "a ring"},
        {"video": "x" * 5000, "caption": "a ring"},
        {"video": "n\0.mp4", "caption": "a ring"},
        {"video": ".", "caption": "a ring"},
    ]
    write(folder, {"rows.jsonl": "\n".join([*map(json.dumps, rows), "{oh"])})
    lines = checked(folder / "rows.jsonl")
    assert lines["a.mp4"]["caption"] == "a ball"
    assert [line["reason"] for line in lines.values()] == [
        None,
        "names no video; add it as `video`, beside caption",
        "rows.jsonl: line 3 has the caption {'short': 'a ring'}; write a text, or a list of texts",
        f"its mask {folder}/gone.png does not exist",
        "does not exist",
        "cannot be opened: File name too long",
        "does not exist",
        "is no file that can be read",
        "is not JSON: Expecting property name enclosed in double quotes; correct it there",
    ]


def test_zeros_and_halves_of_emoji_in_a_folders_own_table_cost_nothing(folder):
    lines = '{"video": "a.mp4", "caption": "a ball\\ud83d"}\n{"video": "\\ud83d\\u0000.mp4", "mask": "\\u0000"}'
    write(folder, {"metadata.jsonl": lines, "captions.csv": "video,caption\nb.mp4,a ring\n\0\0\0"})
    assert [row.caption for row in read_rows(folder)] == ["a ball", "a ring", "", ""]


def test_an_empty_text_hides_no_caption(folder):
    write(folder, {"a.mp4.txt": "\n", "a.txt": "a ball", "b.txt": "", "b.caption": "a ring"})
    assert [row.caption for row in read_rows(folder)] == ["a ball", "a ring"]


def test_a_caption_that_is_not_utf_8_is_named(folder):
    write(folder, {"a.txt": "it’s red".encode("cp1252"), "b.txt": "a ring"})
    western, plain = checked(folder).values()
    assert "a.txt: line 1 is not in UTF-8" in western["reason"] and "--encoding" in western["reason"]
    assert plain["caption"] == "a ring"


def test_files_are_found_however_their_names_were_saved(folder):
    (folder / "a.mp4").rename(folder / os.fsdecode(b"caf\xe9.mp4"))
    (folder / "b.mp4").rename(folder / "the\u0301.mp4")
    write(folder, {"metadata.csv": "video,caption\ncafé.mp4,a cup\nthé.mp4,a pot\n", os.fsdecode("мяч.mp4".encode("cp1251")): "no film"})
    assert {name: (line["caption"], line["bucket"] is not None) for name, line in checked(folder).items()} == {
        r"caf\xe9.mp4": ("a cup", True),
        "the\u0301.mp4": ("a pot", True),
        r"\xec\xff\xf7.mp4": ("", False),
    }


def test_a_caption_that_is_too_long_is_named_and_cut_to_what_a_request_takes(folder):
    write(folder, {"a.txt": "a red ball moves left " * 60, "b.txt": "a ring"})
    assert checked(folder)["a.mp4"]["notes"][0] == "its caption is too long: 1319 bytes, and miniature takes 500; the first 500 are trained"
    assert "a.mp4: its caption is too long" in plan(folder).stderr


@pytest.mark.parametrize("caption", ["A ball rolls. " * 60 + "zorb", "球" * 400, "x" * 600, "[trigger] " * 200])
def test_a_caption_that_is_cut_keeps_its_trigger(caption):
    family = make_family("miniature")
    prompt = as_prompt(caption, family, trigger="zorb")
    assert prompt.startswith("zorb") and len(prompt.encode()) > 250 and parse_request({"prompt": prompt}, family=family).plan(family)
