"""Datasets that were made by or for other programs are read as meant, or a message names the cause."""

import csv
import json
import os
from pathlib import Path

import numpy as np
import pytest

from aiprod.training.data.cells import MISSING_VALUES
from aiprod.training.data.rows import read_rows


@pytest.fixture(autouse=True)
def in_empty_folder(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


def read(media, texts):
    for name, text in (dict.fromkeys(media.split(), "") | texts).items():
        Path(name).parent.mkdir(parents=True, exist_ok=True)
        Path(name).write_text(text)
    return read_rows(Path())


def table(*rows):
    return {"metadata.csv": "\n".join(("video,caption", *rows))}


@pytest.mark.parametrize(
    ("cell", "captions"),
    [
        *((str(form(texts)), texts) for form in (list, np.array) for texts in ((), ("a ball", "it's red"), ("a" * 70, 'a "b", c'))),
        *((text, (text,)) for text in ("[trigger]", "NA on a sign", "['a' and 'b']", "she opens notes.txt")),
        ("['one' None nan <NA>]", ("one",)),
        *((form(("é", "🐈")), ("é", "🐈")) for form in (str, json.dumps, lambda texts: str(list(np.array(texts))))),
        (str("é".encode()), ("é",)),
        *((text, (text,)) for text in ('("quoted")', "(masterpiece), a cat", "#WOW!", "[{'unclosed")),
    ],
)
def test_a_cell_gives_the_captions_that_it_means(cell, captions):
    with Path("metadata.csv").open("w", newline="") as file:
        csv.writer(file).writerows([("video", "caption"), ("a.mp4", cell)])
    assert [(row.captions, row.error) for row in read("a.mp4", {})] == [(captions, "")]


@pytest.mark.parametrize("cell", sorted(MISSING_VALUES | {"NA", "#N/A", "#NV", "#DIV/0!"}))
def test_a_missing_value_is_no_caption_and_no_mask(cell):
    (row,) = read("a.mp4", {"metadata.csv": f"video,caption,mask\na.mp4,{cell},{cell}"})
    assert (row.caption, row.mask, row.error) == ("", None, "")


@pytest.mark.parametrize(
    ("clip", "texts"),
    [
        ("a.mp4", table("a.mp4,my texts/b.txt") | {"my texts/b.txt": "one"}),
        ("a.mp4", {"dataset.json": '[{"path": "a.mp4", "cap": ["one"]}]'}),
        ("Images/a.jpg", {"captions.txt": "image,caption\na.jpg,one"}),
        ("a.mp4", table("a.mp4,b.txt") | {"captions/b.txt": "one"}),
        ("a.mp4", {"metadata.csv": "video_file_name,text\na.mp4,one"}),
        ("a.mp4", {"a.txt": "one", "_controls/a.depth.jpg": "", "cache/a.arrow": ""}),
        ("data/a.mp4", {"captions/a.txt": "one", "masks/a.png": ""}),
        ("cats/videos/a.mp4", {"cats/captions/a.txt": "one", "captions/a.txt": "two", "cats/masks/a.png": ""}),
        ("captions.mp4", {"captions.txt": "one"}),
        ("videos/a.mp4", {"captions/a.txt": "one"}),
        ("videos/x/a.mp4", {"captions/x/a.txt": "one", "captions/a.txt": "two"}),
        ("videos/a.mp4", table("a.mp4,one")),
        ("x/a.mp4", table("/elsewhere/set/x/a.mp4,one")),
        ("a.mp4", table(r"C:\set\a.mp4,one")),
        ("a.mp4", {"a.json": '{"caption": "one"}'}),
        ("a.mp4", table("a.mp4,one") | {"a.json": '{"caption": "two"}', "captions/a.txt": "three"}),
        ("v/a.mp4", {"videos.txt": "v/a.mp4", "prompts.txt": "one", "images.txt": "i/a.png", "i/a.png": ""}),
        ("a.mp4", {"metadata.csv": "video,prompt,input_image\na.mp4,one,i/a.png", "i/a.png": ""}),
        ("a.mp4", {"metadata.csv": "image,video,caption\na.png,a.mp4,one", "a.png": ""}),
        ("a.mp4", {"metadata.csv": f"video,caption,image\na.mp4,one,/9j/{('A' * 300 + '/') * 300}"}),
        ("a.mp4", {"a.txt": "one", "a_mask.mp4": "", "a_reference.mp4": ""}),
        ("train/a.mp4", table("a.mp4,one")),
        *(("images/a.png", {"metadata.csv": f"file_name,image_path,text\na.png,{top}images/a.png,one"}) for top in ("", "/elsewhere/")),
        ("a.mp4", {"metadata.csv": "video,prompt,control_video,reference_image\na.mp4,one,b.mp4,c.png", "b.mp4": "", "c.png": ""}),
        ("a.png", {"images.txt": "a.png", "prompts.txt": "one"}),
    ],
)
def test_a_layout_gives_one_clip_with_its_caption(clip, texts):
    assert [(row.video, row.captions, row.error, row.notes) for row in read(clip, texts)] == [(Path(clip), ("one",), "", ())]


@pytest.mark.parametrize(
    ("clip", "texts", "cause"),
    [
        ("a.mp4", table("a.mp4,gone.txt"), "line 2 names a caption file: gone.txt cannot be read"),
        ("a.mp4", {"metadata.csv": "video,summary\na.mp4,one"}, "rename it: summary"),
        ("a.mp4", {"a.json": '{"summary": "one"}'}, "a.json has no caption"),
        ("a.mp4", {"a.json": '{"caption": '}, "a.json has no caption"),
        ("a.mp4", {"captions.txt": "a.mp4,one"}, "if captions.txt has the captions"),
        ("dogs/a.mp4", table("cats/a.mp4,one"), "names cats/a.mp4, which does not exist"),
        ("a.mp4", table("/cats/a.mp4,one", "/dogs/a.mp4,two"), "a.mp4, which does not exist"),
        ("a.mp4", table(r"a.mp4,C:\My set\b.txt"), "names a caption file"),
        ("", table("a (2).mp4,a (2).txt") | {"a (2).mp4": ""}, "names a caption file"),
        ("a.mp4 b.mp4", table("a.mp4,/x/c.txt", "b.mp4,/y/c.txt") | {"c.txt": "one"}, "/x/c.txt cannot be read"),
        ("a.mp4", table("a.mp4,[{'generated_text': 'one'}]"), "write a text"),
        *(("a.mp4", {"a.json": json.dumps({key: "one"})}, "a.json has no caption") for key in ("text", "description", "prompt")),
        ("a.mp4 captions.xlsx", {}, "save it as metadata.csv"),
        ("a.png b.mp4", table("b.mp4,one"), "name it in place of the folder"),
        ("a-masklabel.png", {}, "is a mask without a clip"),
    ],
)
def test_a_file_without_a_caption_names_the_cause(clip, texts, cause):
    row = read(clip, texts)[0]
    assert not row.caption and cause in " ".join((row.error, *row.notes))


@pytest.mark.parametrize(
    "media",
    [
        "train/a.mp4 masks/a.png",
        "img/10_cat/a.jpg mask/a.png",
        "a.mp4 masks/a_mask.png",
        "a.mp4 masks/a.png",
        "a.mp4 a_mask.png",
        "a.mp4 Mask/a.mp4",
        "videos/a.mp4 masks/a.png",
        "a.mp4 a-masklabel.png masks/a.png",
    ],
)
def test_a_mask_belongs_to_its_clip(media):
    assert [[row.name, str(row.mask)] for row in read(media, {})] == [media.split()[:2]]


@pytest.mark.parametrize("reference", ["reference/a.mp4", "control/a.mp4", "videos/a-condlabel.png"])
def test_a_table_gives_the_masks_and_references_that_its_folder_gives(reference):
    (row,) = read(f"videos/a.mp4 masks/a.png {reference}", table("videos/a.mp4,one"))
    assert (row.mask, row.reference) == (Path("masks/a.png"), Path(reference)) and read_rows(Path("metadata.csv")) == [row]


@pytest.mark.parametrize(
    ("used", "left_out"),
    [
        ("img/10_zorb/a.png", "reg/1_woman/b.png"),
        ("train/a.mp4", "test/a.mp4 validation/x/b.mp4"),
        ("img/10_zorb/a.png", "reg_images/1_woman/b.png"),
        ("data/Train/a.mp4 more/test/c.mp4", "data/test/b.mp4"),
        ("a.mp4 reg/b.mp4 test/c.mp4", ""),
        ("reg/1_woman/b.png", ""),
    ],
)
def test_other_splits_and_regularisation_images_are_left_out(used, left_out):
    assert [row.name for row in read(f"{used} {left_out}", {}) if row.error] == left_out.split()


def test_images_without_captions_keep_the_masks_beside_them():
    rows = read("a.png a_mask.png b.png b_mask.png", {})
    assert [(row.name, row.mask.name) for row in rows] == [("a.png", "a_mask.png"), ("b.png", "b_mask.png")]


def test_a_table_does_not_choose_between_the_namesakes_of_two_splits():
    assert [row.video for row in read("train/a.mp4 test/a.mp4", table("a.mp4,one")) if row.caption] == [Path("a.mp4")]


def test_clips_of_one_name_do_not_share_a_caption_or_a_mask():
    rows = read("cats/1.mp4 dogs/1.mp4 mask/1.png", {"captions/1.txt": "one"})
    assert [(row.caption, row.mask) for row in rows] == [("", None)] * 2


def test_a_mask_in_single_frames_is_named_and_gives_no_clips():
    (row,) = read("a.mp4 masks/a/0.png masks/a/1.png", {"a.txt": "one"})
    assert "masks/a is a folder" in row.error


def test_a_name_without_an_ending_means_the_video_and_not_its_thumbnail():
    assert [row.name for row in read("1.jpg 1.mp4", table("1,one")) if row.caption] == ["1.mp4"]


def test_a_list_of_images_without_prompts_has_no_first_frames():
    assert [row.name for row in read("a.mp4 b.png", {"videos.txt": "a.mp4", "images.txt": "b.png"})] == ["a.mp4", "b.png"]


@pytest.mark.parametrize(
    ("media", "texts"),
    [
        ("a.mp4 masks/b.mp4", {}),
        ("hats/1.mp4 masks/1.mp4", {}),
        ("face.mp4 face_mask.mp4", {}),
        ("face.mp4 face_mask.mp4 ski.mp4 ski_mask.mp4", {"ski.txt": "one", "ski_mask.txt": "two"}),
        ("face.mp4 face_mask.png", table("face.mp4,one", "face_mask.png,two")),
        ("1.mp4 masks/1.mp4 masks/2.mp4", {}),
        ("a.mp4 masks/a.mp4", {"masks/a.txt": "a carnival"}),
        ("a.mp4 masks/a.mp4", table("masks/a.mp4,a carnival")),
    ],
)
def test_footage_in_a_folder_called_masks_stays_clips(media, texts):
    assert [(row.name, row.mask, row.error) for row in read(media, texts)] == [(name, None, "") for name in media.split()]


def test_the_mask_image_of_another_clip_does_not_make_footage_a_mask():
    rows = read("a.mp4 a_mask.png face.mp4 face_mask.mp4", {})
    assert {row.name: row.mask for row in rows} == {"a.mp4": Path("a_mask.png"), "face.mp4": None, "face_mask.mp4": None}


def test_mask_videos_beside_clips_of_several_formats_are_masks():
    rows = read("a.mp4 a_mask.mp4 b.mov b_mask.mp4", {})
    assert {row.name: row.mask for row in rows} == {"a.mp4": Path("a_mask.mp4"), "b.mov": Path("b_mask.mp4")}


def test_a_thousand_moved_clips_are_found_by_listing_each_folder_a_few_times(monkeypatch):
    numbers, listed = range(1000), []
    for real in (os.listdir, os.scandir):
        monkeypatch.setattr(os, real.__name__, lambda path, real=real: listed.append(path) or real(path))
    texts = table(*(f"/elsewhere/videos/{n}.mp4,NA" for n in numbers)) | {f"captions/{n}.txt": str(n) for n in numbers}
    rows = read(" ".join(f"videos/{n}.mp4 masks/{n}.png" for n in numbers), texts)
    assert len(rows) == 1000 and all(row.mask.stem == row.caption == row.video.stem for row in rows) and len(listed) < 30
