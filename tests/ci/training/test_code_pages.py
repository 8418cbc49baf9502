"""Captions and names in old code pages are read as they were meant, or left out: never as other words."""

import json
import os

import pytest

from aiprod_components.code_pages import NOT_UTF8
from aiprod_components.training.data.rows import read_rows

# The second bytes of 表, ソ, 功 and 蓋 are backslashes, and that of ポ is a bar.
CAPTIONS = {
    ("gbk", "GBK"): ["一个红色的球在草地上慢慢滚动", "一位女士在海边散步，镜头向左移动", "小狗在雪地里奔跑，背景是一片森林"],
    ("cp950", "Big5"): ["一位男子在公園裡練功，動作很慢", "白雪覆蓋了山上的房子和樹木", "小狗在草地上奔跑，背景是一片森林"],
    ("cp932", "Shift-JIS"): [
        "女性がソファに座って笑顔の表情を見せる",
        "赤いボールがポストの前を転がっていく",
        "犬が雪の中を元気に走っている",
    ],
    ("cp949", "EUC-KR"): ["빨간 공이 잔디 위를 천천히 굴러간다", "한 여자가 바닷가를 걷고 있다", "강아지가 눈 속에서 신나게 뛰어논다"],
    ("cp1251", "Windows-1251"): ["красный мяч медленно катится по траве", "женщина идёт по берегу моря", "собака бежит по снегу в лесу"],
    ("cp1254", "Windows-1254"): ["kırmızı bir top yuvarlanıyor", "bir kadın sahilde yürüyor", "bir köpek karda oynuyor"],
    ("cp1250", "Windows-1250"): ["żółta piłka toczy się po łące", "mężczyzna idzie ścieżką", "pies bawi się"],
    ("cp1253", "Windows-1253"): [
        "μια κόκκινη μπάλα κυλάει στο γρασίδι",
        "μια γυναίκα περπατάει στην παραλία",
        "ένας σκύλος τρέχει στο χιόνι",
    ],
    ("cp1255", "Windows-1255"): [
        "כדור אדום מתגלגל לאט על הדשא בגינה",
        "אישה הולכת על חוף הים בשעת השקיעה",
        "כלב רץ בשלג בין העצים של היער",
    ],
    ("cp1256", "Windows-1256"): ["كرة حمراء تتدحرج ببطء على العشب", "امرأة تمشي على شاطئ البحر", "كلب يركض في الثلج بين الأشجار"],
    ("cp1257", "Windows-1257"): ["raudonas kamuolys rieda žole", "moteris eina pajūriu", "šuo bėga per sniegą"],
    ("windows-1250", "Windows-1250"): ["egy piros labda gurul a füvön", "egy nő sétál a tengerparton", "egy kutya fut a sűrű erdőben"],
    ("cp1252", "Windows-1252"): ["a chef in a café folds a crêpe", "a man cuts a jalapeño", "a woman serves crème fraîche on smørrebrød"],
    ("latin-1", "Windows-1252"): ["una pel·lícula al carrer", "un col·legi petit", "una il·lustració"],
}
UNSURE = {
    "cp874": ["ลูกบอลสีแดงกลิ้งไปบนสนามหญ้า", "ผู้หญิงเดินอยู่บนชายหาด", "สุนัขวิ่งอยู่ในหิมะ"],
    "cp1252": ["a café serves crème", "a plate of smørrebrød", "a café at night"],  # or Czech's č and ř
    "koi8_r": CAPTIONS["cp1251", "Windows-1251"],
}
NAMES = ["0.mp4", "1.mp4", "2.mp4"]
LAYOUTS = {
    "texts": lambda captions: {f"{number}.txt": caption for number, caption in enumerate(captions)},
    "CSV": lambda captions: {"metadata.csv": "video|caption\r\n" + "\r\n".join(map("|".join, zip(NAMES, captions, strict=True)))},
    "JSON": lambda captions: {"captions.json": json.dumps(dict(zip(NAMES, captions, strict=True)), ensure_ascii=False)},
    "lists": lambda captions: {"videos.txt": "\n".join(NAMES), "prompts.txt": "\n".join(captions)},
}


def rows_of(folder, files, code_page):
    for name, text in (dict.fromkeys(NAMES, "") | files).items():
        (folder / name).write_bytes(text if isinstance(text, bytes) else text.encode(code_page))
    return read_rows(folder)


@pytest.mark.parametrize("layout", LAYOUTS)
@pytest.mark.parametrize(("code_page", "called"), CAPTIONS)
def test_the_captions_of_a_dataset_tell_their_code_page_together(code_page, called, layout, tmp_path):
    rows = rows_of(tmp_path, LAYOUTS[layout](CAPTIONS[code_page, called]), code_page)
    assert [row.caption for row in rows] == CAPTIONS[code_page, called]
    assert all(row.notes[0].endswith(f"was read as {called}") for row in rows)


@pytest.mark.parametrize("code_page", UNSURE)
def test_code_pages_that_are_easily_mistaken_are_left_out(code_page, tmp_path):
    assert all(row.fault.endswith(NOT_UTF8) for row in rows_of(tmp_path, LAYOUTS["texts"](UNSURE[code_page]), code_page))


def test_utf_8_that_was_cut_in_a_character_is_not_taken_for_a_code_page(tmp_path):
    cut = [caption.encode()[:-1] for caption in CAPTIONS["gbk", "GBK"]]
    assert all(row.fault.endswith(NOT_UTF8) for row in rows_of(tmp_path, LAYOUTS["texts"](cut), "utf-8"))


@pytest.mark.parametrize(
    ("name", "code_page"), [("视频/红球", "gbk"), ("動画/表", "cp932"), ("видео/мяч", "cp866"), ("vidéos/café", "cp850")]
)
def test_a_table_finds_the_files_that_a_zip_has_named_in_a_code_page(name, code_page, tmp_path):
    (file := tmp_path / os.fsdecode(f"{name}.mp4".encode(code_page))).parent.mkdir()
    file.touch()
    (tmp_path / "metadata.csv").write_text(f"video,caption\n{name}.mp4,a ball\n", encoding="utf-8")
    assert [(row.video, row.caption) for row in read_rows(tmp_path)] == [(file, "a ball")]
