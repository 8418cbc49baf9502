"""Films become clips at their cuts, and clips get captions from a model."""

import base64
import json
from collections.abc import Iterator
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path
from threading import Thread

import numpy as np
import pytest
from typer.testing import CliRunner

from aiprod.cli.main import app
from aiprod.training.data.captions import clean_caption
from aiprod.training.data.cuts import CutFinder
from aiprod.training.data.hints import describe_ignored_hint, insert_names
from aiprod_components.media.films import SAMPLE_RATE, read_film_audio, scan_video_file
from tests.support.aiprod.training.awkward import moving, tone, write


def cuts_in(frames: np.ndarray) -> list[int]:
    finder = CutFinder()
    for number, frame in enumerate(frames):
        finder.add_frame(float(number), frame)
    return [int(at) for at in finder.cuts]


def test_cuts_are_found_where_the_scene_changes_and_not_where_a_light_flashes() -> None:
    film = np.concatenate([moving(20), 255 - moving(15), moving(12, colour=90)])
    assert cuts_in(film) == [20, 35]
    film[10] = 250
    assert cuts_in(film) == [20, 35]


def test_fast_motion_is_no_cut() -> None:
    noise = np.random.default_rng(0).integers(0, 255, (30, 16, 16, 3), np.uint8)
    assert cuts_in(noise) == []


def test_a_film_is_divided_at_its_cuts(tmp_path: Path) -> None:
    film = write(tmp_path / "film.mp4", np.concatenate([moving(32), 255 - moving(48)]), caption=None)
    result = CliRunner().invoke(app, ["data", "split", str(film), "-o", str(tmp_path / "clips"), "--longest", "2", "--side", "32"])
    assert result.exit_code == 0, result.output
    clips = [scan_video_file(file, thumbnail_side=32) for file in sorted((tmp_path / "clips").glob("*.mp4"))]
    assert [(clip.width, clip.height, clip.num_frames) for clip in clips] == [(32, 32, 32), (32, 32, 32), (32, 32, 16)]
    again = CliRunner().invoke(app, ["data", "split", str(film), "-o", str(tmp_path / "clips")])
    assert again.exit_code == 2 and "film-0001.mp4 exists already" in again.stderr


def test_each_clip_keeps_the_audio_of_its_part_of_the_film(tmp_path: Path) -> None:
    film = write(tmp_path / "film.mp4", moving(48), caption=None, samples=tone(1.25, 2.5))
    CliRunner().invoke(app, ["data", "split", str(film), "-o", str(tmp_path / "clips"), "--longest", "1"])
    first, second, third = (
        np.flatnonzero(np.abs(read_film_audio(file, seconds=1.0)[0]) > 0.1) / SAMPLE_RATE
        for file in sorted((tmp_path / "clips").glob("*.mp4"))
    )
    assert not first.size
    assert [*second[[0, -1]], *third[[0, -1]]] == pytest.approx([0.25, 1.0, 0.0, 0.5], abs=0.005)  # a block of AAC lasts 0.021 s


def test_loud_surround_audio_is_not_clipped(tmp_path: Path) -> None:
    film = write(tmp_path / "film.mp4", moving(16), caption=None, samples=1.8 * tone(0, 1), layout="5.1")
    CliRunner().invoke(app, ["data", "split", str(film), "-o", str(tmp_path / "clips")])
    (clip,) = (tmp_path / "clips").glob("*.mp4")
    assert 0.5 < read_film_audio(clip, seconds=1.0).std() < 0.72  # a sine has 0.71 at full scale, and more when it is clipped


def test_a_film_whose_audio_cannot_be_decoded_is_divided_with_a_warning(tmp_path: Path) -> None:
    film = write(tmp_path / "film.mov", moving(32), caption=None, audio_codec="adpcm_ima_qt")
    result = CliRunner().invoke(app, ["data", "split", str(film), "-o", str(tmp_path / "clips"), "--longest", "1"])
    assert "its audio is left out where it cannot be read: its codec is not read" in result.stderr
    assert len(list((tmp_path / "clips").glob("*.mp4"))) == 2


@pytest.mark.parametrize(
    ("said", "written"),
    [
        ("In this video, a man runs.", "A man runs."),
        ("Here is a description:\n\n**The short clip shows** a red ball.", "A red ball."),
        ('"Sure! This video clip depicts two\ndogs."', "Two dogs."),
        ("A video. It shows a video of a cat.", "A cat."),
        ("The clip in this image is of a cup.", "A cup."),
        ("A cat. It sits. It looks! It is grey. It is day. Cats are social animals.", "A cat. It sits. It looks! It is grey. It is day."),
        ("We can see there is a rabbit. There is a tree.", "A rabbit. There is a tree."),
        ("A van. Here's a detailed description of the scene:\n\n1. It is white.\n2. It moves.", "A van. It is white. It moves."),
        ("Here’s a detailed description…: 1. A van passes.", "A van passes."),
        ("The video showcases a red ball.", "A red ball."),
        ("In the video game, a knight rides.", "In the video game, a knight rides."),
        ("In this image we can see a knight.", "A knight."),
        ("The user wants a caption. Is it a bird? No.\n</think>\n\nA kite climbs.", "A kite climbs."),
        ("<think>The user wants a caption. Is it a bird?", ""),
        ("In the scenery a van passes.", "In the scenery a van passes."),
        ("In the video's corner is a cat.", "In the video's corner is a cat."),
        ("The scene is dark. It shows.", "The scene is dark. It shows."),
    ],
)
def test_captions_do_not_speak_of_the_video_itself(said: str, written: str) -> None:
    assert clean_caption(said) == written


@pytest.fixture
def chat() -> Iterator[tuple[str, list[dict]]]:
    """A stand-in for a server with OpenAI's chat API: it counts the pictures that it is shown."""
    asked: list[dict] = []

    class Chat(BaseHTTPRequestHandler):
        def do_POST(self) -> None:
            asked.append(body := json.loads(self.rfile.read(int(self.headers["Content-Length"]))))
            pictures = [part for part in body["messages"][0]["content"] if part["type"] == "image_url"]
            assert base64.b64decode(pictures[0]["image_url"]["url"].partition(",")[2]).startswith(b"\xff\xd8")
            said = {"mute": None, "prude": "I'm sorry, but I can't help."}.get(body["model"], f"This video shows {len(pictures)} squares.")
            finish = "length" if body["model"] == "brief" else "stop"
            answer = json.dumps({"choices": [{"message": {"content": said}, "finish_reason": finish}]}).encode()
            self.send_response(404 if body["model"] == "nobody" else 200)
            self.end_headers()
            self.wfile.write(answer)

        def log_message(self, format: str, *args: object) -> None:
            pass

    server = HTTPServer(("127.0.0.1", 0), Chat)
    Thread(target=server.serve_forever, daemon=True).start()
    yield f"http://127.0.0.1:{server.server_port}/v1", asked
    server.shutdown()
    server.server_close()


def test_a_server_describes_the_clips_that_have_no_caption(chat: tuple[str, list[dict]], tmp_path: Path) -> None:
    url, asked = chat
    write(tmp_path / "mine.mp4", moving(9), caption="my own words")
    write(tmp_path / "new.mp4", moving(9), caption=None)
    command = ["data", "caption", str(tmp_path), "--url", url, "--hint", "It is called zorb.", "--model"]
    refused = CliRunner().invoke(app, [*command, "nobody"])
    assert refused.exit_code == 1 and "answered 404" in refused.stderr and not (tmp_path / "new.txt").exists()
    for model, said in {"mute": "the model said nothing", "prude": "gave no description", "brief": "was cut off"}.items():
        failed = CliRunner().invoke(app, [*command, model])
        assert failed.exit_code == 1 and said in failed.stderr and not (tmp_path / "new.txt").exists()
    (tmp_path / "LICENSE").write_text("Terms")
    result = CliRunner().invoke(app, [*command, "seer"])
    assert result.exit_code == 0, result.output
    assert "1 had captions, 1 were written, 0 are missing" in result.stdout
    assert ((tmp_path / "new.txt").read_text(), (tmp_path / "mine.txt").read_text()) == ("8 squares.\n", "my own words")
    assert "zorb" in asked[-1]["messages"][0]["content"][-1]["text"]
    assert "new.mp4: the model did not use the name zorb; write it into the caption" in result.stderr


@pytest.mark.parametrize(
    ("hint", "written", "lacks"),
    [
        ("The big grey rabbit is called zorb.", "A rabbit called zorb sees a man. The rabbit runs.", ""),
        (
            "The man in the suit is named John Doe, and the rabbit's name is zorb",
            "A rabbit called zorb sees a man called John Doe. The rabbit runs.",
            "",
        ),
        ('Call the man "ohwx man".', "A rabbit sees a man called ohwx man. The rabbit runs.", ""),
        ("The rabbit is called a zorb.", "A rabbit called zorb sees a man. The rabbit runs.", ""),
        ("The man holding the rabbit should be called Bob.", "A rabbit sees a man called Bob. The rabbit runs.", ""),
        ("The rabbit is also called zorb.", "A rabbit called zorb sees a man. The rabbit runs.", ""),
        ("The rabbit sees an unnamed cyclist.", None, ""),
        ("The hare is called zorb.", None, "the name zorb"),
        ("It is called rab.", None, "the name rab"),
        ("It was filmed in Paris.", None, "words of the hint: Paris"),
        ("Der Hase heißt zorb.", None, "words of the hint: Hase"),
        ("The rabbit runs.", None, ""),
        ("", None, ""),
    ],
)
def test_a_hint_is_honoured_or_what_the_caption_lacks_is_said(hint: str, written: str | None, lacks: str) -> None:
    said = "A rabbit sees a man. The rabbit runs."
    assert insert_names(said, hint) == (written or said)
    report = describe_ignored_hint(written or said, hint)
    assert lacks in report and bool(report) == bool(lacks)
