"""The examples of docs/videos/films.md, and the README's film."""

import re
from pathlib import Path

import pytest

from aiprod_components.media.decode import decode_video
from tests.support.bodies import footage, picture, sound
from tests.support.commands import run
from tests.support.whole_server import whole_server

ROOT = Path(__file__).parents[3]
PAGE = (ROOT / "docs/videos/films.md").read_text()


@pytest.fixture(autouse=True)
def _users_folder(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    for name, data in (("product.png", picture(64, 64)), ("logo.mp4", footage(64, 64, num_frames=16)), ("music.wav", sound())):
        Path(name).write_bytes(data)


def example(language, page=PAGE):
    return re.search(rf"```{language}\n(.*?)```", page, re.DOTALL)[1]


@pytest.mark.slow
def test_the_manuals_film_is_made():
    Path("film.yaml").write_text(example("yaml"))
    assert "shot_2_segment" in run("plan", "--film", "film.yaml").stdout
    made = run("generate", "--film", "film.yaml", "--local")
    assert decode_video(Path(made.stdout.strip()).read_bytes()).shape == (33 + 32 + 16 - 4, 128, 128, 3)


@pytest.mark.slow
def test_the_readmes_film_is_made():
    Path("film.yaml").write_text(example("yaml", (ROOT / "README.md").read_text()))
    made = run("generate", "--film", "film.yaml", "--local")
    assert decode_video(Path(made.stdout.strip()).read_bytes()).shape == (33 + 32, 128, 128, 3)


@pytest.mark.slow
def test_the_manuals_program_makes_a_film(tmp_path, monkeypatch):
    with whole_server(tmp_path / "data") as server:
        monkeypatch.setenv("AIPROD_SERVER", server.server.url)
        exec(example("python"), {})
    assert len(decode_video(Path("ad.mp4").read_bytes())) == 65
