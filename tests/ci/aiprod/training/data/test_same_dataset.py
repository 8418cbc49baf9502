"""A run knows its dataset by the clips that it uses, and users' text stays text in what it writes."""

import json
import os
import re
import shutil
from contextlib import suppress
from html import escape
from pathlib import Path

import pytest
from markdown_it import MarkdownIt
from typer.testing import CliRunner

from aiprod.cli.main import app
from aiprod.cli.videos.outputs import write_output
from aiprod.training.data.rows import GENERATED_REASON, read_rows
from aiprod.training.finetune.dataset import record_clips
from aiprod.training.finetune.model_card import Sample, files_to_publish, write_model_card
from aiprod.training.finetune.planner import make_recipe, plan_run
from aiprod.training.finetune.recipe import write_recipe
from aiprod_components.architectures import make_family
from aiprod_components.errors import InvalidRequestError
from aiprod_components.files.generated import is_generated
from tests.support.aiprod.training.runs import QUICK, SMALL, Quiet

RUN = Path("runs/zorb")


@pytest.fixture
def home(clips, tmp_path, monkeypatch):
    """The current folder, with `clips`."""
    shutil.copytree(clips, tmp_path / "home/clips")
    monkeypatch.chdir(tmp_path / "home")
    return tmp_path / "home"


def plan(source="clips", **user_settings):
    return plan_run(Path(source), QUICK | {"trigger": "zorb"} | user_settings, folder=RUN, watcher=Quiet())


def go_on(folder, **user_settings):
    return plan_run(folder, user_settings, folder=None, watcher=Quiet())


def begin(**user_settings):
    """Write what a run writes before its first step, and return what it is trained on."""
    run = plan(**user_settings)
    write_recipe(run.recipe, run.folder)
    record_clips(run.clips, run.folder)
    return trained_on(run)


def trained_on(run):
    return [(clip.digest, clip.row.captions) for clip in run.used]


def aiprod(*words):
    result = CliRunner().invoke(app, list(words))
    assert result.exit_code == 0, (result.output, result.exception)
    return result


def test_stray_files_do_not_stop_a_run(home):
    begun = begin()
    for name in ("Thumbs.db", "notes.docx", "broken.mp4"):
        (home / "clips" / name).write_bytes(bytes(512))
    shutil.copy("clips/0.mp4", "clips/without a caption.mp4")
    assert trained_on(plan()) == trained_on(go_on(RUN)) == begun


def test_clips_may_be_renamed_and_moved(home):
    begun = begin()
    for ending in ("mp4", "txt"):
        Path(f"clips/0.{ending}").rename(f"clips/z.{ending}")
    assert trained_on(plan(home / "clips")) == begun
    Path("clips").rename("moved")
    with pytest.raises(InvalidRequestError, match="aiprod train runs/zorb data=CLIPS"):
        go_on(RUN)
    assert trained_on(go_on(RUN, data="moved")) == trained_on(plan("moved")) == begun


def test_another_clip_with_a_caption_follows_those_that_a_run_began_with(home):
    begun = begin()
    shutil.copy("clips/0.mp4", "clips/-new.mp4")
    Path("clips/-new.txt").write_text("a ball")
    *same, (_, captions) = trained_on(plan())
    assert same == begun and captions == ("zorb, a ball",)


def test_a_run_goes_on_from_another_folder_also_after_its_project_has_moved(home, tmp_path):
    Path("weights").symlink_to(make_family("miniature").folder_of("denoiser"))
    begun = begin(weights="weights")
    assert trained_on(plan(weights="./weights/")) == begun
    os.chdir(tmp_path)
    run = go_on(home / RUN)
    assert trained_on(run) == begun and run.recipe.weights == str(home / "weights")
    assert trained_on(go_on(home.rename(tmp_path / "moved") / RUN)) == begun


def make_early(captions):
    """Turn the run into one of a release that noted one caption for each clip, and no directory."""
    rows = [json.loads(line) for line in (RUN / "data.jsonl").read_text().splitlines()]
    early = [{name: value for name, value in row.items() if name != "other_captions"} for row in rows]
    lines = (json.dumps(row | {"caption": caption}) for row, caption in zip(early, captions, strict=True))
    (RUN / "data.jsonl").write_text("\n".join(lines))
    (RUN / "recipe.yaml").write_text(re.sub(r"directory: .*\n", "", (RUN / "recipe.yaml").read_text()))


def test_an_early_run_goes_on_with_the_captions_that_it_began_with(home, tmp_path):
    written = {"absorbs zorbing": "absorbs zorbing", "[trigger] walks": "zorb, [trigger] walks", "cafe\u0301": "zorb, cafe\u0301"}
    for number, caption in enumerate(written):
        Path(f"clips/{number}.txt").write_text(caption)
    begin()
    make_early(written.values())
    Path("clips/1.mp4").rename("clips/z.mp4")
    Path("clips/1.txt").rename("clips/z.txt")
    os.chdir(tmp_path)
    assert [clip.row.caption for clip in go_on(home / RUN).used] == list(written.values())


def test_an_early_run_goes_on_without_what_its_release_did_not_read(home):
    Path("clips/1.txt").unlink()
    Path("clips/seen").mkdir()
    Path("clips/2.mp4").rename("clips/seen/2.mp4")
    begun = begin(caption="a thing")
    make_early(captions[0] for _, captions in begun)
    Path("clips/0.mp4.txt").write_text("another text")
    Path("clips/metadata.csv").write_text("video,caption,mask\n1.mp4,a ball,0.mp4\n1.mp4,a ring,\n")
    Path("clips/seen/.aiprod-output").write_text("2.mp4")
    for _ in range(2):
        run = go_on(RUN)
        assert trained_on(run) == begun and not any(clip.row.mask for clip in run.used)
        write_recipe(run.recipe, RUN)
        record_clips(run.clips, RUN)


def generate(file):
    write_output(Path("clips/0.mp4").read_bytes(), file)
    if not is_generated(file) and not keeps_attributes(file):
        pytest.skip("this file system has no extended attributes")


def keeps_attributes(file):
    with suppress(OSError, AttributeError):
        os.setxattr(file, "user.test", b"")
        return True


def test_a_video_that_was_generated_among_clips_is_left_out_until_it_gets_a_caption(home):
    begun = begin(caption="a thing")
    generate(Path("clips/a-zorb.mp4"))
    run = go_on(RUN)
    assert trained_on(run) == begun and run.clips[-1].reason == GENERATED_REASON
    assert f"a-zorb.mp4: {GENERATED_REASON}" in aiprod("data", "caption", "clips").stderr
    assert [row.error for row in read_rows(Path("clips/a-zorb.mp4"))] == [""]
    Path("clips/a-zorb.txt").write_text("a zorb")
    assert [row.error for row in read_rows(Path("clips"))] == [""] * 4


def test_a_folder_of_generated_videos_is_a_dataset_and_footage_in_the_place_of_one_is_a_clip(home):
    Path("made").mkdir()
    for name in ("a", "b"):
        generate(Path(f"made/{name}.mp4"))
    assert [row.error for row in read_rows(Path("made"))] == ["", ""]
    Path("made/b.mp4").write_bytes(b"footage")
    assert [row.error for row in read_rows(Path("made"))] == [GENERATED_REASON, ""]


def test_a_run_among_its_clips_is_no_part_of_them(home):
    begun = begin(source=".")
    shutil.copytree("clips", RUN / "samples/000010")
    assert trained_on(plan(".")) == begun and len(read_rows(home)) == 3


def test_sheets_and_decoded_clips_are_no_clips(home):
    for sheet in ((), ("--sheet", "clips/look.png"), ("--sheet", "look.jpg")):
        aiprod("data", "check", "clips", *sheet)
    aiprod("data", "cache", "clips/0.mp4", "--decode", "clips/seen")
    assert len(list(home.rglob("*.*g"))) == 3 and list(home.glob("clips/seen/*.mp4"))
    assert [row.name for row in read_rows(home)] == ["clips/0.mp4", "clips/1.mp4", "clips/2.mp4"]


@pytest.mark.slow
def test_a_run_among_its_clips_with_names_in_latin_1_is_trained_goes_on_and_is_published(clips, tmp_path, monkeypatch):
    (folder := tmp_path / os.fsdecode(b"vid\xe9os")).mkdir()
    for ending in ("mp4", "txt"):
        shutil.copy(clips / f"0.{ending}", folder / os.fsdecode(b"caf\xe9." + ending.encode()))
    monkeypatch.chdir(folder)
    quick = ("steps=1", "batch=1", "learning_rate=0.1", "threads=1", f"size={json.dumps(SMALL)}", "preservation.prompts=[a ball]")
    command = ("--trigger", "<sks>", *quick, "samples.pipeline=distilled", "samples.count=1")
    aiprod("train", str(folder), *command, "--prompt", "[trigger] walks")
    assert {file.read_text() for file in folder.glob("runs/sks/samples/*/1.txt")} == {"<sks> walks"}
    assert list(folder.glob("runs/sks/samples/*/1.mp4")) and [row.name for row in read_rows(folder)] == [r"caf\xe9.mp4"]
    assert "1 of 1;" in aiprod("train", ".", *command, "--plan").stdout
    card = files_to_publish(Path("runs/sks"), repository="me/it")["README.md"].decode().split("---\n", 2)[2]
    assert "<sks>" not in (page := MarkdownIt().render(card)) and page.count("&lt;sks&gt;") == 3


@pytest.mark.parametrize("text", ["<sks>", "*a* _b_ `c`", "[x](y) ![z](w)", "# 1", "- a", "1. a", "a ``` b &amp; \\", "~~a~~ | b"])
def test_the_model_card_shows_triggers_and_prompts_as_they_are(text):
    family = make_family("miniature")
    recipe = make_recipe({"data": "clips", "trigger": text}, family)
    card = write_model_card(recipe, family, clips=1, samples=[Sample(Path("1.mp4"), f"{text}\n\nnext")], repository="me/it")
    page, shown = MarkdownIt().enable("strikethrough").render(card.split("---\n", 2)[2]), escape(text, quote=False)
    assert f"<code>{shown}</code>" in page and f"<blockquote>\n<p>{shown} next</p>\n</blockquote>" in page
    assert page.count("<pre>") == 1 and "<h2>Licence</h2>" in page
