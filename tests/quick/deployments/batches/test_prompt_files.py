"""`aiprod batch` takes the files that people have, and knows a row by its content."""

import hashlib
import json

import pytest

from aiprod.cli.videos.batch_folder import BatchFolder, Outcome
from aiprod.cli.videos.batch_rows import read_rows
from aiprod_client import VideoSettings
from aiprod_components.errors import InvalidRequestError

BALL = {"prompt": "a ball"}


@pytest.fixture
def notes():
    return []


@pytest.fixture
def read(tmp_path, notes):
    def rows_of(name, text, ignored=(), prompt_column=None, image_column=None, **options):
        (tmp_path / name).write_text(text, encoding="utf-8")
        columns = {"ignored": ignored, "prompt_column": prompt_column, "image_column": image_column}
        return read_rows(tmp_path / name, VideoSettings(**options), **columns, say=notes.append)

    return rows_of


@pytest.mark.parametrize(
    "columns",
    ["concept,motion_level", "Category,Challenge,Note", "tag,include,exclude", "prompt_id,style,task,url,description"],
    ids=["Movie Gen Bench", "PartiPrompts", "GenEval", "near fields"],
)
def test_columns_of_ones_own_are_left_out_and_named_once(read, notes, columns):
    rows = read("a.csv", f"Prompt,{columns}\n" + f"a ball,{columns}\n" * 2)
    (note,) = notes
    assert [row.body for row in rows] == [BALL, BALL]
    assert all(column in note for column in columns.split(","))


@pytest.mark.parametrize(("column", "meant"), [("sead", "seed"), ("negativ prompt", "negative_prompt"), ("dimensions", "size")])
def test_a_column_that_resembles_a_field_is_refused_unless_it_is_ignored(read, column, meant):
    table = f"prompt,{column}\na ball,7\n"
    assert meant in read("a.csv", table)[0].error
    assert read("a.csv", table, ignored=[column])[0].body == BALL


@pytest.mark.parametrize(
    "text",
    [
        '{"prompt": "a ball", "model": null, "seed": null}',
        '{"body": {"prompt": "a ball", "model": "", "seed": NaN}}',
        '{"data": [{"caption": "a ball", "image_path": null, "video_path": null}]}',
        "# exported\nprompt,model,seed\na ball,NULL,NA\n",
        "# summer\n#a star\na ball\n",
    ],
)
def test_options_fill_in_what_is_empty_and_comments_are_no_rows(read, text):
    (row,) = read("a.txt", text, model="wan", seed=7)
    assert row.body == {**BALL, "model": "wan", "seed": 7}


def test_a_row_overrides_an_option_under_any_name(read):
    table = "prompt,width,height,frameRate,Duration,LoRA\na ball,64,96,8,2,ink=0.5; glow\n"
    (row,) = read("a.csv", table, size="128x128", fps=16, num_frames=9, loras={"oil": 1.0})
    loras = [{"name": "ink", "scale": 0.5}, {"name": "glow", "scale": 1.0}]
    assert row.body == {**BALL, "width": 64, "height": 96, "fps": 8, "seconds": 2, "loras": loras}


@pytest.mark.parametrize(
    ("cells", "fields"),
    [
        ("9:16,", {"aspect_ratio": "9:16"}),
        ("16:09:00,720p", {"aspect_ratio": "16:9", "resolution": "720p"}),
        ("PT09H16M00S,2K", {"aspect_ratio": "9:16", "resolution": "2K"}),
        (",832x480", {"size": "832x480"}),
        (",", {"size": "128x128"}),
    ],
)
def test_a_rows_shape_overrides_the_options_size(read, cells, fields):
    (row,) = read("a.csv", f"prompt,Aspect ratio,resolution\na ball,{cells}\n", size="128x128")
    assert row.body == {**BALL, **fields}


def test_a_text_or_caption_does_not_silently_outrank_a_video_prompt(read):
    assert read("a.csv", "text,video_prompt\nHello,a ball")[0].body == BALL
    with pytest.raises(InvalidRequestError, match="--prompt-column"):
        read("a.csv", "Caption,Video Prompt\nBuy now,a ball")


def test_keywords_far_down_a_list_do_not_make_it_a_table(read):
    prompts = [*(f"{count} balls" for count in range(2, 9)), "close up,hand,seed,soil", "neon,text,photo", "a ball,red"]
    assert [row.body["prompt"] for row in read("a.txt", "\n".join(prompts))] == prompts


@pytest.mark.parametrize(("cell", "value"), [("０．５", 0.5), ("2,5", 2.5), ("1\u00a0234", 1234), ("23,976", 23.976), ("0,125", 0.125)])
def test_numbers_are_read_as_people_type_them_unless_they_are_ambiguous(read, cell, value):
    assert read("a.csv", f"prompt;seconds\na ball;{cell}\n")[0].body["seconds"] == value
    assert read("a.csv", "prompt;seed\na ball;1,000\n")[0].body["seed"] == "1,000"  # which the server refuses
    assert read("a.csv", f"prompt;fps\na ball;{cell}\n")[0].body["fps"] == value


def test_a_seed_with_a_point_that_may_mark_thousands_fails_its_row(read):
    unclear, whole = read("a.csv", "prompt;seed\na ball;7.000\na ball;7.0\n")
    assert "line 2 has the seed 7.000" in unclear.error
    assert whole.body["seed"] == 7


def test_a_table_of_one_column_keeps_its_commas_and_quotes(read):
    rows = read("a.csv", 'prompt\na ball, bouncing\n"a star, slowly"\n"Stop" on a sign\n')
    assert [row.body["prompt"] for row in rows] == ["a ball, bouncing", "a star, slowly", '"Stop" on a sign']


@pytest.mark.parametrize(
    ("name", "text"), [("a.txt", "{\\rtf1 a ball}"), ("a.yaml", "- a ball"), ("a.txt", "all:\n  - a ball"), ("a.xlsx", "a ball")]
)
def test_other_formats_are_refused(read, name, text):
    with pytest.raises(InvalidRequestError) as caught:
        read(name, text)
    assert caught.value.field == "file"


@pytest.mark.parametrize("column", ["video_prompt", "Scene Prompt", "promptText", "detailed_caption"])
def test_the_only_column_named_like_a_prompt_has_the_prompts(read, notes, column):
    row = {"prompt_id": "1", column: "a ball", "negative_prompt": "blur"}
    for name, text in {"a.jsonl": json.dumps(row), "a.txt": f"{','.join(row)}\n{','.join(row.values())}"}.items():
        assert read(name, text)[0].body == {**BALL, "negative_prompt": "blur"}
    assert column in notes[0]


@pytest.mark.parametrize(
    ("name", "text", "column"),
    [
        ("a.csv", "scenario,description\nfirst,a ball", "description"),
        ("a.txt", "id\tidea\n1\ta ball", "idea"),
        ("a.txt", "scene\tidea\nfirst\ta ball", "Idea"),
        ("a.csv", "Prompts\nid,idea\n1,a ball", "idea"),
        ("a.txt", "May\nscene,Prompt (English)\n1,a ball", "Prompt (English)"),
        ("a.json", '[{"idea": "a ball"}]', "idea"),
        ("a.json", '{"one": {"idea": "a ball"}}', "idea"),
        ("a.csv", "image_prompt,video_prompt\na photo,a ball", "video_prompt"),
    ],
)
def test_a_file_is_stopped_until_its_unclear_prompt_column_is_named(read, name, text, column):
    with pytest.raises(InvalidRequestError, match="--prompt-column"):
        read(name, text)
    assert [row.body for row in read(name, text, prompt_column=column)] == [BALL]


def test_a_named_prompt_column_goes_before_the_usual_one(read):
    assert read("a.csv", "prompt,long\nball,a ball", prompt_column="long")[0].body == BALL
    with pytest.raises(InvalidRequestError, match="no column 'lang'; name one of 'prompt'"):
        read("a.json", json.dumps(BALL), prompt_column="lang")


@pytest.mark.parametrize("cell", ["a b.JPG", "https://example.com/a.png?size=2", ["a.png"], {"path": "a.webp"}])
def test_a_column_of_images_is_not_left_out_unless_it_is_ignored(read, cell):
    text = json.dumps({**BALL, "source": cell})
    assert "--image-column 'source'" in read("a.json", text)[0].error
    assert read("a.json", text, ignored=["source"])[0].body == BALL


def test_a_named_column_of_images_gives_the_first_frames(read, tmp_path):
    (tmp_path / "a.jpg").write_bytes(b"a photo")
    (row,) = read("a.csv", "prompt_en,image_name\na ball,a.jpg", image_column="image_name")
    assert row.body["input_reference"]["image_url"].source == tmp_path / "a.jpg"


@pytest.mark.parametrize(
    ("whole", "ids"),
    [
        ({"a ball": {"caption": "a ball"}, "a star": {"caption": "a star"}}, ["00001-a-ball", "00002-a-star"]),
        ({"text": BALL, "other": {"id": "own", "prompt": "a star"}}, ["text", "own"]),
        ({"round": [BALL], "pointed": [{"prompt": "a star"}]}, ["00001-a-ball", "00002-a-star"]),
        ({"prompts": [BALL, {"prompt": "a star"}]}, ["00001-a-ball", "00002-a-star"]),
    ],
)
def test_an_object_of_rows_gives_all_of_them(read, whole, ids):
    rows = read("a.json", json.dumps(whole))
    assert [(row.id, row.body["prompt"]) for row in rows] == list(zip(ids, ["a ball", "a star"], strict=True))


@pytest.mark.parametrize(
    ("others", "prompts", "faults"),
    [
        (["a star", {"prompt": "a moon"}], ["a star", "a moon"], 0),
        ([None, {"prompt": "a moon"}], ["a moon"], 1),
        (["a star", "a moon"], [], 1),
        ([{"idea": "a star"}], [], 1),
        ([[{"prompt": "a star"}]], [], 1),
        ({"prompt": "a star"}, [], 1),
        ({"night": [{"prompt": "a star"}]}, [], 1),
        ([1280, 704], [], 0),
        ({"author": "Ada"}, [], 0),
    ],
)
def test_what_may_be_prompts_beside_a_list_of_rows_is_read_or_fails(read, others, prompts, faults):
    rows = read("a.json", json.dumps({"round": [BALL], "others": others}))
    assert [row.body["prompt"] for row in rows if row.error is None] == ["a ball", *prompts]
    assert sum(row.error is not None for row in rows) == faults


@pytest.mark.parametrize(
    "table", ["prompt,seed\na ball,7", "Seed\tCaption\n7\ta ball", "Prompt, Seed\na ball, 7", "| text | seed |\n|-|-|\n| a ball | 7 |"]
)
@pytest.mark.parametrize("title", ["", "Shots for May, second try\nby Ada\n\n", "Prompts\n"])
def test_a_table_in_a_text_file_is_found_below_its_title(read, title, table):
    assert [row.body for row in read("a.txt", title + table)] == [{**BALL, "seed": 7}]


@pytest.mark.parametrize(
    ("text", "said"),
    [("a ball,7\nprompt,seed\na star,8", "line 1 looks like a row"), ("caption\na ball\ntext,photo,neon\na star", "lines 1 and 3")],
)
def test_rows_are_not_taken_for_a_title(read, text, said):
    with pytest.raises(InvalidRequestError, match=said):
        read("a.csv", text)


def test_a_skipped_title_is_named(read, notes):
    read("a.csv", "a star\nprompt\na ball")
    assert "skipped as a title: 'a star'" in notes[0]


@pytest.mark.parametrize("prompts", [[BALL], ["a ball"]])
def test_a_setting_beside_the_rows_is_refused_unless_it_is_ignored(read, notes, prompts):
    text = json.dumps({"seed": 7, "author": "Ada", "prompts": prompts})
    with pytest.raises(InvalidRequestError, match="setting 'seed' beside its rows"):
        read("a.json", text)
    assert [row.body for row in read("a.json", text, ignored=["seed"])] == [BALL]
    assert "not read: 'seed', 'author'" in notes[0]


@pytest.mark.parametrize(("name", "text"), [("a.txt", "Katė bėga"), ("a.csv", "prompt\nKatė bėga"), ("a.json", '["Katė bėga"]')])
def test_prompts_are_refused_until_their_encoding_is_named(read, tmp_path, name, text):
    (in_utf_8,) = read(name, text)
    (tmp_path / name).write_bytes(text.encode("windows-1257"))
    with pytest.raises(InvalidRequestError, match=rf"{name}: line \d is not in UTF-8; .*--encoding"):
        read_rows(tmp_path / name, VideoSettings())
    assert read_rows(tmp_path / name, VideoSettings(), encoding="windows-1257") == [in_utf_8]


def test_a_title_with_a_comma_does_not_name_the_columns(read):
    assert [row.body for row in read("a.txt", "Prompts, May\nseed,prompt\n7,a ball")] == [{**BALL, "seed": 7}]


def test_a_table_that_is_aligned_by_spaces_is_stopped(read):
    with pytest.raises(InvalidRequestError, match="no line that names a column"):
        read("a.txt", "My shots\nprompt    seed\na ball    7")


def test_json_below_a_title_is_stopped(read):
    with pytest.raises(InvalidRequestError, match="JSON below 'My shots'"):
        read("a.txt", f"My shots\n{json.dumps([BALL], indent=2)}")


@pytest.mark.parametrize("above", ["", "prompt\n"])
def test_keywords_with_commas_are_no_names_of_columns(read, above):
    prompts = ["a neon sign, text, photo", "sunflower, seed, macro", "1girl,solo,text,sky", "a notebook, writing prompt", "impromptu,night"]
    assert [row.body["prompt"] for row in read("a.txt", above + "\n".join(prompts))] == prompts


def test_a_line_for_images_makes_images_and_another_route_nothing(read):
    images = {"custom_id": "a", "url": "/v1/images/generations", "body": {**BALL, "n": 2, "quality": "high"}}
    *rows, chat = read("a.jsonl", json.dumps([images, {"url": "/v1/responses", "body": BALL}]), seconds=5, seed=7)
    still = {**BALL, "num_frames": 1, "output_format": "png", "acceleration": "none"}
    assert {row.id: row.body for row in rows} == {"a": {**still, "seed": 7}, "a-2": {**still, "seed": 8}}
    assert "/v1/responses" in chat.error


def test_one_photo_serves_all_rows_by_option_or_by_column(read, tmp_path):
    (tmp_path / "a.png").write_bytes(photo := bytes(3_000_000))
    rows = read("a.csv", "prompt,image_path\n" + "a ball,a.png\na ball,\n" * 30, image=photo)
    assert len(rows) == 60 and len({row.digest for row in rows}) == 1
    assert len({medium for row in rows for medium in row.media}) == 1


def test_moved_rows_keep_their_videos_and_a_new_row_overwrites_none(read, tmp_path):
    folder = BatchFolder(tmp_path)
    for row in read("a.csv", "prompt,seed\na ball,1\na star,\na star,\n"):
        (tmp_path / row.id).touch()
        folder.note(Outcome(row.id, row.digest, file=row.id))
    rows = folder.recognize(read("a.csv", "prompt,seed\na ball,2\na ball,1\n" + "a star,\n" * 3))
    assert len({row.id for row in rows}) == 5
    assert [folder.has_video(row.id, row.digest) for row in rows] == [False, True, True, True, False]


def test_the_folder_of_an_earlier_release_goes_on(read, tmp_path):
    def released_digest(prompt):
        body = {"input_reference": {"image_url": "data:image/png;base64,iVBORw=="}, "prompt": prompt, "seed": None}
        return hashlib.sha256(json.dumps(body).encode()).hexdigest()[:16]

    made = {"id": "00001-made", "digest": released_digest("made"), "file": "made.mp4", "video": "v", "seed": 1, "error": ""}
    sent = {"00002-sent": released_digest("sent")}
    (tmp_path / "made.mp4").touch()
    (tmp_path / ".results.jsonl").write_text(json.dumps(made))
    (tmp_path / ".pending.json").write_text(json.dumps({"file_id": "file-1", "hours": 24, "digests": sent}))
    text = json.dumps([{"prompt": prompt, "seed": None} for prompt in ("new", "made", "sent")])
    folder = BatchFolder(tmp_path)
    _, second, third = folder.recognize(read("a.json", text, image=b"\x89PNG"))
    assert folder.has_video(second.id, second.digest)
    assert {third.id: third.digest} == sent
