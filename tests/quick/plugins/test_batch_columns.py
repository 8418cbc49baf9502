"""The columns of `aiprod batch` that are named like plugins' fields."""

import json

import pytest

from aiprod.cli.videos.batch_plugins import ServedPlugins
from aiprod.cli.videos.batch_rows import read_rows
from aiprod_client import VideoSettings
from aiprod_components.architectures import make_family
from aiprod_components.errors import InvalidRequestError
from aiprod_components.media.decode import decode_video
from aiprod_components.miniature import SHIPPED_WEIGHTS
from deployments.service.catalogue import list_models
from deployments.service.parsing.request_reader import RequestReader
from tests.support.commands import run
from tests.support.whole_server import whole_server


@pytest.fixture(scope="module")
def models(example):
    families = {"miniature": make_family("miniature", plugins=example), "plain": make_family("plain", weights=str(SHIPPED_WEIGHTS))}
    return list_models(RequestReader(families))["data"]


def bodies(file, text, models, **settings):
    file.write_text(text, encoding="utf-8")
    return [row.body for row in read_rows(file, VideoSettings(**settings), models=models)]


def test_a_model_without_plugins_adds_no_column(models):
    assert ServedPlugins(models[1:]).fields == {}


def test_cells_get_the_types_of_their_fields(models, tmp_path):
    table = "prompt;Enlarge;soften;title;logo;notes\na ball;2;0,5;1984;7;mine\n"
    assert bodies(tmp_path / "a.csv", table, models) == [{"prompt": "a ball", "enlarge": 2, "soften": 0.5, "title": "1984", "logo": "7"}]


def test_the_column_is_the_users_own_for_a_model_without_the_plugin(models, tmp_path):
    table = "prompt,model,title\na ball,miniature/distilled,One\na ball,,Two\n"
    assert [body.get("title") for body in bodies(tmp_path / "a.csv", table, models, model="plain")] == ["One", None]


def test_a_rows_plugin_pipeline_replaces_that_of_the_options(models, tmp_path):
    (body,) = bodies(tmp_path / "a.csv", "prompt,model\na ball,miniature/wan_then_detail\n", models, pipeline="distilled")
    assert "pipeline" not in body


def test_a_field_beside_the_rows_is_refused(models, tmp_path):
    with pytest.raises(InvalidRequestError, match="'enlarge' beside its rows"):
        bodies(tmp_path / "a.json", json.dumps({"enlarge": 2, "rows": [{"prompt": "a ball"}, {"prompt": "a cube"}]}), models)


def test_a_plugins_field_comes_before_a_synonym(site, tmp_path):
    site.add("loop", "class Fields(BaseModel):\n    frame_num: int = 0\nplugin = Plugin(fields=Fields)")
    models = list_models(RequestReader({"miniature": make_family("miniature", plugins=["loop"])}))["data"]
    assert bodies(tmp_path / "a.csv", "prompt,frame_num\na ball,3\n", models) == [{"prompt": "a ball", "frame_num": 3}]


def test_the_command_asks_the_server_for_the_fields(example, tmp_path):
    (tmp_path / "a.csv").write_text("id,prompt,enlarge\nball,a red ball,2\n", encoding="utf-8")
    small = ("--pipeline", "ti2vid_one_stage", "--size", "32x32", "--frames", "5", "--steps", "2")
    (tmp_path / "server").mkdir()
    with whole_server(tmp_path / "server", families=[{"name": "miniature", "plugins": example}]) as server:
        result = run("batch", str(tmp_path / "a.csv"), "-o", str(tmp_path / "videos"), *small, server=str(server.http.base_url))
    assert result.exit_code == 0, result.output
    assert decode_video((tmp_path / "videos/ball.mp4").read_bytes()).shape == (5, 64, 64, 3)
