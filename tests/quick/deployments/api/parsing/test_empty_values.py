"""An empty value that differs from its field's default arrives by every route, and stays with the job."""

from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import httpx2
import pytest
from openai import OpenAI
from typer.testing import CliRunner

from aiprod.cli.main import app
from aiprod.cli.videos.inprocess import family_for_planning, plan_request
from aiprod_client import Client, VideoSettings
from aiprod_client.grpc_client import GrpcClient, ask_for
from aiprod_components.calls import EncodePrompt
from aiprod_components.pipelines.request.field_types import AudioGuidance, ProjectedGuidance
from deployments.dispatcher.job_planner import load_job_request
from deployments.service.parsing.request_reader import RequestReader
from testbed.servers.api import FILES, make_api
from tests.support.bodies import footage, picture
from tests.support.comfyui.loaded import load, run
from tests.support.deployments.api.asking import asked
from tests.support.deployments.api.grpc.serving import serving_grpc
from tests.support.loopback import LOOPBACK
from tests.support.served import Server, serving

LTX2 = family_for_planning("ltx2")  # which has a negative prompt and guidance for sound of its own
PROMPT = "a red ball"
EMPTY: dict[str, Any] = {"negative_prompt": "", "projected_guidance": {}, "audio_guidance": {}}
AS_TEXTS = {"negative_prompt": "", "projected_guidance": "{}", "audio_guidance": "{}"}
SETTINGS = VideoSettings(negative_prompt="", more={"projected_guidance": {}, "audio_guidance": {}})
ARRIVED = ("", ProjectedGuidance(), AudioGuidance())


@pytest.fixture(scope="module")
def server(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Server]:
    api = make_api(tmp_path_factory.mktemp("data"), RequestReader({"ltx2": LTX2}), rate="100000/second")
    files = {**FILES, "video": ("video/mp4", footage(num_frames=17)), "thumbnail": ("image/png", picture())}
    with serving(api, draw=lambda request: files) as server:
        yield server


def post(server: Server, path: str = "", **body: Any) -> str:
    answer = httpx2.post(f"{server.url}/v1/videos{path}", timeout=None, **LOOPBACK, **body)
    assert answer.status_code == 200, answer.text
    return answer.json()["id"]


def newest(server: Server) -> str:
    return server.api.client().get("/v1/videos").json()["data"][0]["id"]


def finished(server: Server, **fields: Any) -> str:
    with Client(server.url, api_key="") as client:
        return client.wait(post(server, json={"prompt": PROMPT, "num_frames": 17, "size": "256x256", **fields})).id


def stored(server: Server, video_id: str) -> Any:
    """The job's request, as a dispatcher reads it."""
    return load_job_request(server.api.storage.jobs.get(video_id), family=LTX2, storage=server.api.storage)


def values_of(request: Any) -> tuple[Any, ...]:
    """The negative prompt that the text encoder gets, and the two kinds of guidance."""
    encoded = {step.call.negative_prompt for step in request.plan(LTX2).steps if isinstance(step.call, EncodePrompt)}
    (negative,) = encoded - {None}  # refining has no guidance
    return negative, request.projected_guidance, request.audio_guidance


def by_python(server: Server) -> str:
    with Client(server.url, api_key="") as client:
        return client.create(PROMPT, SETTINGS).id


def by_grpc(server: Server) -> str:
    with serving_grpc(server.api) as target, GrpcClient(target) as client:
        return client.create(ask_for(PROMPT, SETTINGS)).id


def by_openai(server: Server) -> str:
    with OpenAI(base_url=f"{server.url}/v1", api_key="none needed") as client:
        return client.videos.create(prompt=PROMPT, extra_body=AS_TEXTS).id


ROUTES: dict[str, Callable[[Server], str]] = {
    "JSON": lambda server: post(server, json={"prompt": PROMPT, **EMPTY}),
    "multipart form": lambda server: post(server, files={name: (None, text) for name, text in {"prompt": PROMPT, **AS_TEXTS}.items()}),
    "URL-encoded form": lambda server: post(server, data={"prompt": PROMPT, **AS_TEXTS}),
    "a blank text": lambda server: post(server, data={"prompt": PROMPT, **AS_TEXTS, "negative_prompt": " "}),
    "Python client": by_python,
    "gRPC client": by_grpc,
    "OpenAI's client": by_openai,
    "remix": lambda server: post(server, f"/{finished(server, **EMPTY)}/remix", json={"prompt": "a blue ball"}),
    "extension": lambda server: post(
        server, "/extensions", json={"video": {"id": finished(server, **EMPTY)}, "prompt": PROMPT, "seconds": 1}
    ),
    "edit": lambda server: post(
        server, "/edits", json={"video": {"id": finished(server)}, "prompt": PROMPT, "from_seconds": 0.1, "to_seconds": 0.3, **EMPTY}
    ),
}


@pytest.mark.filterwarnings("ignore:The Sora API:DeprecationWarning")
@pytest.mark.parametrize("route", ROUTES)
def test_empty_values_arrive(route: str, server: Server) -> None:
    assert values_of(stored(server, ROUTES[route](server))) == ARRIVED


def test_empty_values_arrive_from_the_command_line(server: Server, tmp_path: Path) -> None:
    options = ["--negative-prompt", "", "--set", "projected_guidance={}", "--set", "audio_guidance={}", "-o", str(tmp_path / "it.mp4")]
    result = CliRunner().invoke(app, ["generate", PROMPT, *options], env={"AIPROD_SERVER": server.url, "AIPROD_API_KEY": ""})
    assert result.exit_code == 0, result.output
    assert values_of(stored(server, newest(server))) == ARRIVED


def test_empty_values_arrive_without_a_server() -> None:
    assert values_of(plan_request(PROMPT, SETTINGS, family=LTX2).request) == ARRIVED


@pytest.mark.parametrize("connected", [{}, {"negative_prompt": ""}, {"negative_prompt": "blurry"}], ids=str)
def test_a_text_that_is_connected_in_comfyui_replaces_the_models_negative_prompt(
    connected: dict[str, str], server: Server, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("AIPROD_SERVER", server.url)
    run(load(monkeypatch), **connected)
    assert stored(server, newest(server)).negative_prompt == connected.get("negative_prompt", LTX2.sampling.negative_prompt)


@pytest.mark.parametrize("fields", [{}, dict.fromkeys(EMPTY)], ids=["left out", "null"])
def test_without_them_the_model_has_its_own(fields: dict[str, None], server: Server) -> None:
    negative, projected, audio = values_of(stored(server, post(server, json={"prompt": PROMPT, **fields})))
    assert len(negative) > 100 and projected is None and audio.scale == 7  # docs/models/ltx2.md


def test_a_request_without_these_fields_takes_them_as_not_given(server: Server) -> None:
    assert asked(pipeline="distilled", seed=3, **EMPTY).plan == asked(pipeline="distilled", seed=3).plan
    remix = post(server, f"/{finished(server, negative_prompt='blurry')}/remix", json={"prompt": PROMPT, **EMPTY})
    assert stored(server, remix).negative_prompt == "blurry"
