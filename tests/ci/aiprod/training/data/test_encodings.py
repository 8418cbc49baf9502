"""Captions that are not UTF-8 are read in the encoding that is named, or refused: never as other words."""

import json
import os
import shutil
from pathlib import Path

import pytest
import yaml
from typer.testing import CliRunner

from aiprod.cli.main import app
from aiprod.training.data.rows import check_text_encoding, read_rows
from aiprod.training.finetune.dataset import record_clips
from aiprod.training.finetune.planner import plan_run
from aiprod.training.finetune.recipe import write_recipe
from aiprod.training.pretrain.footage import check_footage
from aiprod.training.pretrain.recipe import apply_user_settings, default_fields
from aiprod_components.errors import InvalidRequestError
from tests.support.aiprod.training.runs import QUICK, Quiet

# The second bytes of 表 and ソ are backslashes, and that of ポ is a bar.
CAPTIONS = {
    "gbk": ["一个红色的球在草地上慢慢滚动", "一位女士在海边散步", "小狗"],
    "shift-jis": ["女性がソファに座って笑顔の表情を見せる", "赤いボールがポストの前を転がっていく", "犬が走っている"],
    "windows-1257": ["Katė bėga per pievą", "moteris eina pajūriu", "šuo bėga per sniegą"],
    "windows-1252": ["a chef in a café folds a crêpe", "a man cuts a jalapeño", "it’s red"],
    "utf-16-le": ["a ball", "a ring", "a star"],
}
CAT = "Katė bėga per pievą"  # Windows-1252 reads its bytes as other letters
RUN = Path("runs/zorb")
NAMES = ["0.mp4", "1.mp4", "2.mp4"]
LAYOUTS = {
    "texts": lambda captions: {f"{number}.txt": caption for number, caption in enumerate(captions)},
    "CSV": lambda captions: {"metadata.csv": "video|caption\r\n" + "\r\n".join(map("|".join, zip(NAMES, captions, strict=True)))},
    "JSON": lambda captions: {"captions.json": json.dumps(dict(zip(NAMES, captions, strict=True)), ensure_ascii=False)},
    "JSON beside": lambda captions: {f"{at}.json": json.dumps({"caption": each}, ensure_ascii=False) for at, each in enumerate(captions)},
    "named files": lambda captions: {
        "captions.txt": "video,caption\n0.mp4,t0.txt\n1.mp4,t1.txt\n2.mp4,t2.txt",
        **{f"t{number}.txt": caption for number, caption in enumerate(captions)},
    },
    "lists": lambda captions: {"videos.txt": "\n".join(NAMES), "prompts.txt": "\n".join(captions)},
}


def write(folder, files, encoding):
    for name, text in (dict.fromkeys(NAMES, "") | files).items():
        (folder / name).write_bytes(text.encode(encoding))


@pytest.mark.parametrize("layout", LAYOUTS)
@pytest.mark.parametrize("encoding", CAPTIONS)
def test_captions_are_refused_until_their_encoding_is_named(encoding, layout, tmp_path):
    write(tmp_path, LAYOUTS[layout](CAPTIONS[encoding]), encoding)
    with pytest.raises(InvalidRequestError, match=r"\.(txt|csv|json): line \d is not in UTF-8; .*--encoding"):
        check_text_encoding(read_rows(tmp_path))
    assert [row.caption for row in read_rows(tmp_path, encoding=encoding)] == CAPTIONS[encoding]


def test_captions_in_utf_8_or_with_a_mark_stay_so_beside_those_of_a_named_encoding(tmp_path):
    for number, encoding in enumerate(("windows-1257", "utf-8", "utf-32")):
        write(tmp_path, {f"{number}.txt": CAT}, encoding)
    assert [row.caption for row in read_rows(tmp_path, encoding="windows-1257")] == [CAT] * 3


@pytest.fixture
def caption(clips, tmp_path, monkeypatch):
    """The file of one caption, in a copy of the clips in the current folder."""
    shutil.copytree(clips, tmp_path / "clips")
    monkeypatch.chdir(tmp_path)
    return tmp_path / "clips/0.txt"


def start(source, **user_settings):
    """Plan a run, write what it writes before its first step, and return its captions."""
    run = plan_run(Path(source), user_settings, folder=RUN, watcher=Quiet())
    write_recipe(run.recipe, run.folder)
    record_clips(run.clips, run.folder)
    return [clip.row.caption for clip in run.used]


def test_a_new_run_needs_the_encoding_once(caption):
    caption.write_bytes(CAT.encode("windows-1257"))
    with pytest.raises(InvalidRequestError, match=r"0\.txt.*--encoding"):
        start("clips", **QUICK, caption="a clip")
    assert CAT in start("clips", **QUICK, encoding="windows-1257")
    assert CAT in start(RUN)


def test_a_run_whose_encoding_was_guessed_goes_on_only_with_the_same_text(caption):
    caption.write_bytes(CAT.encode("windows-1257"))
    trained = start("clips", **QUICK, encoding="windows-1257")
    recipe = yaml.safe_load((RUN / "recipe.yaml").read_text())
    del recipe["encoding"]  # as earlier releases wrote it
    (RUN / "recipe.yaml").write_text(yaml.safe_dump(recipe))
    with pytest.raises(InvalidRequestError, match=r"0\.txt.*--encoding"):
        start(RUN)
    with pytest.raises(InvalidRequestError, match=f"Katë bëga per pievà.*began with '{CAT}'"):
        start(RUN, encoding="windows-1252")
    assert start(RUN, encoding="windows-1257") == trained


def test_a_run_goes_on_without_a_clip_that_it_has_left_out_before(caption):
    caption.with_suffix(".mp4").write_text("no film")
    trained = start("clips", **QUICK)
    caption.write_bytes(CAT.encode("windows-1257"))
    assert start(RUN) == trained


def test_a_new_model_reads_its_captions_in_the_named_encoding(caption):
    caption.write_bytes(CAT.encode("windows-1257"))
    size = {"width": 64, "height": 64, "num_frames": 17}
    user_settings = {"new_model": "tiny", "data": "clips", "output": "model", "size": size, "device": "cpu"}
    recipe = apply_user_settings(default_fields("tiny", user_settings), user_settings, chosen=())
    with pytest.raises(InvalidRequestError, match=r"0\.txt.*--encoding"):
        check_footage(recipe, Quiet())
    footage = check_footage(recipe.model_copy(update={"encoding": "windows-1257"}), Quiet())
    assert CAT in [clip.row.caption for clip in footage.clips]


def test_the_commands_take_an_encoding_and_refuse_an_unknown_one(caption):
    caption.write_bytes(CAT.encode("windows-1257"))
    checked = CliRunner().invoke(app, ["data", "check", "clips", "--json", "--encoding", "windows-1257"])
    assert json.loads(checked.stdout)["clips"][0]["caption"] == CAT
    planned = CliRunner().invoke(app, ["train", "clips", "--plan", "--json", "--encoding", "windows-1257"])
    assert json.loads(planned.stdout)["runs"][0]["recipe"]["encoding"] == "windows-1257"
    for command in (["train"], ["data", "cache"], ["data", "caption"], ["batch", "-o", "videos"]):
        assert "'base64' is no encoding" in CliRunner().invoke(app, [*command, "clips", "--encoding", "base64"]).stderr


@pytest.mark.parametrize(
    ("name", "code_page"), [("视频/红球", "gbk"), ("動画/表", "cp932"), ("видео/мяч", "cp866"), ("vidéos/café", "cp850")]
)
def test_a_table_finds_the_files_that_a_zip_has_named_in_a_code_page(name, code_page, tmp_path):
    (file := tmp_path / os.fsdecode(f"{name}.mp4".encode(code_page))).parent.mkdir()
    file.touch()
    (tmp_path / "metadata.csv").write_text(f"video,caption\n{name}.mp4,a ball\n", encoding="utf-8")
    assert [(row.video, row.caption) for row in read_rows(tmp_path)] == [(file, "a ball")]
