"""`aiprod batch`: the files that it reads, the folder that it writes, and how it goes on."""

import csv
import json
import re

import pytest

from aiprod.cli.videos import batch as command
from aiprod.cli.videos.batch_folder import video_file_name
from aiprod.cli.videos.batch_rows import read_rows
from aiprod_client import VideoSettings
from aiprod_components.errors import InvalidRequestError
from tests.support.bodies import picture
from tests.support.commands import refused, run
from tests.support.deployments.batches.fixtures import until
from tests.support.graph import ROOT
from tests.support.nobody import NOBODY

PROMPTS = ["a red ball, slowly", "7", "un carré bleu"]
TABLE = 'prompt,seed,seconds\n"a red ball, slowly",1,0.5\n7,2,\nun carré bleu,,\n'
BODIES = [
    {"prompt": PROMPTS[0], "seed": 1, "seconds": 0.5},
    {"prompt": "7", "seed": 2, "num_frames": 9},
    {"prompt": PROMPTS[2], "num_frames": 9},
]
FORMS = {
    "commas.csv": TABLE,
    "semicolons.csv": "Prompt; Seed; Seconds\na red ball, slowly;1;0,5\n7;2;\nun carré bleu;;\n;;\n",
    "tabs.txt": "prompt\tseed\tseconds\na red ball, slowly\t1\t0.5\n7\t2\nun carré bleu\n",
    "flat.jsonl": "".join(f"{json.dumps(body, ensure_ascii=False)}\n" for body in BODIES),
    "openai.txt": "".join(f"{json.dumps({'method': 'POST', 'url': '/v1/videos', 'body': body})}\n" for body in BODIES),
    "plain.txt": "".join(f"{prompt}\n" for prompt in PROMPTS),
}
SMALL = ("--frames", "5", "--size", "64x64", "--pipeline", "ti2vid_one_stage")


def table_of(folder):
    with (folder / "results.csv").open(encoding="utf-8-sig", newline="") as file:
        return list(csv.DictReader(file))


@pytest.mark.parametrize("name", FORMS)
def test_a_file_gives_the_same_requests_however_it_is_saved(name, tmp_path):
    expected = [{"prompt": prompt, "num_frames": 9} for prompt in PROMPTS] if name == "plain.txt" else BODIES
    for encoding in ("utf-8", "utf-8-sig", "utf-16"):
        for end in ("\n", "\r\n", "\r", "\r\n\r\n", "\n  \n"):
            (tmp_path / name).write_bytes((end + FORMS[name].replace("\n", end)).encode(encoding))
            rows = read_rows(tmp_path / name, VideoSettings(num_frames=9))
            assert [row.body for row in rows] == expected, (encoding, end)
            assert [row.id for row in rows] == ["00001-a-red-ball-slowly", "00002-7", "00003-un-carré-bleu"]


def test_a_file_that_cannot_be_a_batch_is_refused_before_anything_is_sent(tmp_path):
    files = {"long.txt": ("a ball\n" * 50_001, "has 50001 rows, and a batch 1 to 50000"), "a.csv": ("idea\na ball\n", "column `prompt`")}
    for name, (text, message) in files.items():
        (tmp_path / name).write_text(text)
        with pytest.raises(InvalidRequestError, match=message):
            read_rows(tmp_path / name, VideoSettings())


def test_photos_are_uploaded_once_keep_their_shape_and_warnings_are_shown(world, tmp_path, monkeypatch):
    def upload(client, media, **options):
        uploads.append(media.name)
        return original(client, media, **options)

    uploads = []
    original = command.Client.upload_media
    monkeypatch.setattr(command.Client, "upload_media", upload)
    monkeypatch.setattr(command, "MAX_MEDIA", 2)
    for name, size in {"tall": (90, 160), "wide": (160, 90), "square": (90, 90)}.items():
        (tmp_path / name).write_bytes(picture(*size))
    (tmp_path / "rows.csv").write_text("prompt,image\na ball,tall\na star,tall\na ball,wide\na ball,square\n")
    world.start_dispatcher()
    result = run("batch", str(tmp_path / "rows.csv"), "-o", str(tmp_path), "--frames", "6", server=world.server.url)
    assert [job.shown["size"] for job in world.videos()] == ["96x160", "96x160", "160x96", "128x128"], result.output
    assert result.stdout == f"{tmp_path / command.RESULTS_TABLE}\n"
    assert sorted(uploads) == ["square", "tall", "wide"]
    assert (len(list(world.openai.batches.list())), list(world.openai.files.list())) == (2, [])
    assert result.stderr.count("6 became 5") == 1
    assert all("6 became 5" in row["warnings"] for row in table_of(tmp_path))


def test_bad_rows_fail_alone_and_texts_stay_texts_in_the_table(world, tmp_path):
    (tmp_path / "first.png").write_bytes(picture())
    rows = [
        "=1+1,@SUM(A1) ball,,",
        "../up,-2 balls,first.png,",
        "size,a ball,,huge",
        "gone,a ball,gone.png,",
        "SIZE,a ball,,",
        "many,a,b,c,d",
    ]
    (tmp_path / "rows.csv").write_text("\n".join(["id,prompt,image,size", *rows]))
    world.start_dispatcher()
    result = run("batch", str(tmp_path / "rows.csv"), "-o", str(folder := tmp_path / "videos"), *SMALL, "--json", server=world.server.url)
    record = json.loads(result.stdout)
    assert (record["completed"], record["failed"], record["rows"][0]["file"]) == (2, 4, "=1+1.mp4")
    assert result.exit_code == 1 and "2 of 6 videos are in" in result.stderr, result.output
    assert "3 of 6 rows are not sent; the first: line 5 names a file" in result.stderr
    formula, outside, *failed = table_of(folder)
    assert (formula["id"], formula["prompt"], formula["file"], outside["prompt"]) == ("'=1+1", "'@SUM(A1) ball", "'=1+1.mp4", "'-2 balls")
    assert {path.name for path in tmp_path.rglob("*.mp4")} == {"=1+1.mp4", outside["file"]} and (folder / outside["file"]).exists()
    for row, words in zip(
        failed, ("size", "line 5 names a file", "line 6 has the id 'SIZE' of line 4", "line 7 has 5 fields"), strict=True
    ):
        assert row["error"].startswith(words) and not row["file"]


def test_the_command_goes_on_where_it_was_and_makes_only_what_is_missing(world, tmp_path, monkeypatch):
    def batch():
        return run("batch", str(prompts), "-o", str(folder), *SMALL, server=world.server.url)

    def interrupt_the_second(*arguments, **options):
        if list(folder.glob("*.mp4")):
            raise KeyboardInterrupt
        return download(*arguments, **options)

    prompts, folder, download = tmp_path / "prompts.txt", tmp_path / "videos", command._download
    prompts.write_text("a ball\na star\nwait for it\n")
    world.start_dispatcher()
    with monkeypatch.context() as patch:
        patch.setattr(command, "_download", interrupt_the_second)
        assert "aiprod batches cancel batch_" in batch().stderr
    assert sorted(row["error"] for row in table_of(folder)) == ["", "not made yet", "not made yet"]
    world.is_holding = False
    assert (batch().exit_code, len(world.videos()), len(list(folder.glob("*.mp4")))) == (0, 3, 3)
    (folder / "00001-a-ball.mp4").unlink()
    prompts.write_text("a ball\nA star!\nwait for it\n")
    assert (batch().exit_code, [job.shown["prompt"] for job in world.videos()[3:]]) == (0, ["a ball", "A star!"])
    assert (batch().exit_code, len(world.videos()), list(world.openai.files.list())) == (0, 5, [])
    prompts.write_text(f"a square\n{prompts.read_text()}")
    assert (batch().exit_code, len(world.videos()), len(list(folder.glob("*.mp4")))) == (0, 6, 4)


def test_the_uploads_of_an_abandoned_run_expire_on_a_server_without_a_retention(make_world, tmp_path, monkeypatch):
    def interrupt(*arguments):
        raise KeyboardInterrupt

    monkeypatch.setattr(command, "_collect", interrupt)
    (tmp_path / "photo").write_bytes(picture())
    (tmp_path / "rows.csv").write_text("prompt,image\na ball,photo\n")
    world = make_world(retention_hours=None)
    run("batch", str(tmp_path / "rows.csv"), "-o", str(tmp_path / "videos"), server=world.server.url)
    assert [file.expires_at is not None for file in world.openai.files.list()] == [True, True]


@pytest.fixture
def batch_here(world, tmp_path, monkeypatch):
    """Runs a table in the current folder, into that folder."""

    def batch(table, *options):
        (tmp_path / "rows.csv").write_text(table)
        return run("batch", "rows.csv", "-o", ".", *SMALL, *options, server=world.server.url)

    monkeypatch.chdir(tmp_path)
    world.start_dispatcher()
    return batch


@pytest.mark.parametrize("name", ["ball.mp4", "results.csv"])
def test_a_file_of_the_user_is_not_replaced_and_nothing_is_sent(name, batch_here, world, tmp_path):
    (tmp_path / name).write_text("mine")
    assert f"{name} was not written by" in refused(batch_here("id,prompt\nball,a ball\n"), code=2)
    assert ((tmp_path / name).read_text(), world.videos()) == ("mine", [])


@pytest.mark.parametrize("name", ["ball.mp4", "results.csv"])
def test_a_result_is_replaced_until_somebody_edits_it(name, batch_here, world, tmp_path):
    assert [batch_here(f"id,prompt\nball,{prompt}\n").exit_code for prompt in ("a ball", "a red ball")] == [0, 0]
    (tmp_path / name).write_text("mine")
    assert f"{name} has been edited" in refused(batch_here("id,prompt\nball,a blue ball\n"), code=2)
    assert ((tmp_path / name).read_text(), len(world.videos())) == ("mine", 2)


def test_a_result_that_has_become_an_input_is_not_replaced(batch_here, world, tmp_path):
    (tmp_path / "ball.png").write_bytes(picture())
    assert batch_here("id,prompt,image\nball,a ball,ball.png\n").exit_code == 0
    assert "ball.mp4 is an input" in refused(batch_here("id,prompt,reference_video\nball,a ball,ball.mp4\n"), code=2)
    assert "ball.mp4 is an input" in refused(batch_here("id,prompt\nball,a ball\n", "--reference-video", "ball.mp4"), code=2)
    assert "results.csv is an input" in refused(run("batch", "results.csv", "-o", ".", server=world.server.url), code=2)


def test_a_file_that_comes_up_while_the_batch_runs_stays_beside_the_result(batch_here, tmp_path, monkeypatch):
    def download(client, video):
        (tmp_path / "ball.mp4").write_text("mine")
        return original(client, video)

    original = command.Client.download
    monkeypatch.setattr(command.Client, "download", download)
    assert "the result is ball-2.mp4" in batch_here("id,prompt\nball,a ball\n").stderr
    assert ((tmp_path / "ball.mp4").read_text(), table_of(tmp_path)[0]["file"]) == ("mine", "ball-2.mp4")


def test_a_folder_without_checksums_resumes_and_keeps_a_copy_of_what_is_replaced(batch_here, world, tmp_path):
    batch_here("id,prompt\nball,a ball\nstar,a star\n")
    (tmp_path / ".written.jsonl").unlink()
    (tmp_path / "ball.mp4").write_text("edited or not")
    assert (batch_here("id,prompt\nball,a red ball\nstar,a star\n").exit_code, len(world.videos())) == (0, 3)
    assert (tmp_path / ".replaced/ball.mp4").read_text() == "edited or not"


def test_options_name_the_columns_and_keep_prompts_as_they_are(world, tmp_path):
    (tmp_path / "a.png").write_bytes(picture())
    (tmp_path / "rows.csv").write_text("idea,source\na ball --help,a.png")
    options = ("--prompt-column", "idea", "--image-column", "source", "--plain-prompts")
    world.start_dispatcher()
    result = run("batch", str(tmp_path / "rows.csv"), "-o", str(tmp_path), *options, *SMALL, server=world.server.url)
    assert [job.shown["prompt"] for job in world.videos()] == ["a ball --help"], result.output


def test_batches_are_listed_and_cancelled(world):
    batch = world.send(["{}"]).id
    assert f"{batch} is cancelling" in run("batches", "cancel", batch, server=world.server.url).stdout
    world.start_dispatcher()
    until(lambda: re.search(f"{batch} .* cancelled, 0 of 1 made, 1 not", run("batches", "list", server=world.server.url).stdout))


def test_the_example_table_names_its_files_and_writes_nothing_without_a_server(world, tmp_path):
    world.start_dispatcher()
    words = ("batch", str(ROOT / "examples/prompts.csv"), "-o", str(tmp_path / "videos"))
    assert run(*words, server=NOBODY).exit_code == 1 and not (tmp_path / "videos").exists()
    assert run(*words, server=world.server.url).exit_code == 0
    assert [(row["file"], row["seed"]) for row in table_of(tmp_path / "videos")][:2] == [("ball.mp4", "1"), ("star.mp4", "2")]


def test_ids_that_cannot_name_a_file_get_names_of_their_own():
    names = {video_file_name(each, ".mp4") for each in ("a/b", "a_b", "a\\b", "x" * 300, "x" * 301, "..", ".results.jsonl")}
    assert len(names) == 7 and not any(re.search(r"[/\\]|^\.|.{100}", name) for name in names)
