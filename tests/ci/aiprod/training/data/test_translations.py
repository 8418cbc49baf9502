"""`aiprod data caption --languages` gives each clip more captions. The chat server is a stand-in with given answers."""

import json
import shutil
from http.server import BaseHTTPRequestHandler, HTTPServer
from threading import Thread
from types import SimpleNamespace

import pytest

from aiprod.training.data import captions
from aiprod.training.data.rows import read_rows
from aiprod.training.data.translator import parse_languages
from tests.support.commands import refused, run

ENGLISH = "A red ball rolls to the left of the table."
GERMAN = "Ein roter Ball rollt auf dem Tisch nach links."
JAPANESE = "赤いボールが左に転がる。"


@pytest.fixture
def chat():
    state = SimpleNamespace(answers={"German": GERMAN, "Japanese": JAPANESE, "Swahili": "Mpira mwekundu", "Describe": ENGLISH}, asked=0)

    class Chat(BaseHTTPRequestHandler):
        def do_POST(self):
            text = json.loads(self.rfile.read(int(self.headers["Content-Length"])))["messages"][0]["content"][-1]["text"]
            state.asked += 1
            said = next(answer for word, answer in state.answers.items() if word in text)
            self.send_response(200)
            self.end_headers()
            self.wfile.write(json.dumps({"choices": [{"message": {"content": said}}]}).encode())

    with HTTPServer(("127.0.0.1", 0), Chat) as server:
        Thread(target=server.serve_forever, args=(0.01,), daemon=True).start()
        state.url = f"http://127.0.0.1:{server.server_port}/v1"
        yield state
        server.shutdown()


@pytest.fixture
def folder(clips, tmp_path):
    (folder := tmp_path / "clips").mkdir()
    shutil.copy(clips / "0.mp4", folder / "a.mp4")
    (folder / "a.txt").write_text(ENGLISH)
    return folder


def translate(folder, chat, languages):
    return run("data", "caption", str(folder), "--url", chat.url, "--model", "any", "--languages", languages)


def test_given_and_new_captions_are_translated_once(folder, chat, clips):
    shutil.copy(clips / "1.mp4", folder / "b.mp4")
    assert "1 were written, 0 are missing; 2 were translated" in translate(folder, chat, "de").stdout
    assert translate(folder, chat, "german, JA,swahili").exit_code == 0
    assert [row.captions for row in read_rows(folder)] == [(ENGLISH, GERMAN, JAPANESE, "Mpira mwekundu")] * 2
    assert chat.asked == 1 + 2 * 3


def test_a_corrected_caption_loses_its_translations_until_they_are_made_again(folder, chat):
    translate(folder, chat, "de,ja")
    (folder / "a.txt").write_text("A ring")
    (row,) = read_rows(folder)
    assert row.captions == ("A ring",) and "of another caption" in row.notes[0]
    chat.answers["German"] = "Ein Ring"
    translate(folder, chat, "de")
    assert read_rows(folder)[0].captions == ("A ring", "Ein Ring")
    (folder / "a.txt").write_text(ENGLISH)
    assert read_rows(folder)[0].captions == (ENGLISH, GERMAN, JAPANESE), "the earlier ones may have been corrected by hand"


@pytest.mark.parametrize("other", ["b.mov", "B.mp4"])
def test_a_new_caption_is_not_that_of_a_clip_with_nearly_the_same_name(other, folder, chat, clips):
    shutil.copy(clips / "1.mp4", folder / "b.mp4")
    shutil.copy(clips / "2.mp4", folder / other)
    run("data", "caption", str(folder / "b.mp4"), "--url", chat.url, "--model", "any")
    assert {row.name: row.caption for row in read_rows(folder)} == {"a.mp4": ENGLISH, "b.mp4": ENGLISH, other: ""}


@pytest.mark.parametrize("answer", [f"Here is the translation:\n\n„{GERMAN}“", f"<think>The user wants German.</think>\n{GERMAN}"])
def test_only_the_translation_is_kept_of_an_answer(answer, folder, chat):
    chat.answers["German"] = answer
    translate(folder, chat, "de")
    assert read_rows(folder)[0].other_captions == (GERMAN,)


@pytest.mark.parametrize("answer", [ENGLISH, "The ball is on the table and it rolls.", JAPANESE, "I'm sorry, I can't.", ""])
def test_an_answer_that_is_no_translation_costs_only_its_language(answer, folder, chat):
    chat.answers["German"] = answer
    result = translate(folder, chat, "de,ja")
    assert result.exit_code == 1 and "no German translation" in result.stderr
    assert read_rows(folder)[0].languages == ("Japanese",)


def test_a_damaged_file_is_named_and_not_overwritten(folder, chat):
    (file := folder / "a.mp4.translations.json").write_text('{"caption": ')
    assert "a.mp4.translations.json cannot be read" in translate(folder, chat, "de").stderr
    assert file.read_text() == '{"caption": ' and read_rows(folder)[0].captions == (ENGLISH,)


@pytest.mark.parametrize("listed", ["de ja, Swiss German,lao", "de;ja;swiss  german;Lao;"])
def test_languages_are_listed_as_people_list_them(listed):
    assert parse_languages(listed) == ["German", "Japanese", "Swiss German", "Lao"]


def test_an_unknown_code_and_a_model_that_cannot_translate_are_refused(folder, chat, monkeypatch):
    monkeypatch.setattr(captions, "default_model", lambda device: captions.SMALL_MODEL)
    for code in ("nl", "deu"):
        assert "English name, such as Dutch" in refused(translate(folder, chat, code), code=2)
    assert "writes only English" in refused(run("data", "caption", str(folder), "--languages", "de"), code=2)
