"""Workflows with the nodes in ComfyUI itself, which $AIPROD_TEST_COMFYUI starts, such as `/ComfyUI/venv/bin/python /ComfyUI/main.py`."""

import io
import json
import os
import shlex
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import av
import httpx2
import numpy as np
import pytest
from PIL import Image
from websockets.sync.client import connect

from aiprod.cli.serving.local_server import LOOPBACK, free_port
from testbed.servers.api import FILES, make_api
from testbed.servers.programs import running_program
from tests.support.bodies import footage, picture
from tests.support.comfyui.clips import CLIPS, RATE, TRIMMED, TRIMS, assert_shows, sent
from tests.support.comfyui.loaded import PACK
from tests.support.components.architectures.remote.asking import until
from tests.support.graph import Graph
from tests.support.served import Server, serving

COMMAND = shlex.split(os.environ.get("AIPROD_TEST_COMFYUI", ""))
PREVIEW_WITH_METADATA = 4  # the type of such a message of ComfyUI's websocket

pytestmark = pytest.mark.skipif(not COMMAND, reason="name the command that starts ComfyUI in $AIPROD_TEST_COMFYUI")


def node(kind: str, **inputs: Any) -> dict[str, Any]:
    return {"class_type": kind, "inputs": inputs}


def video(prompt: str, **inputs: Any) -> dict[str, Any]:
    usual = {"model": "miniature/distilled", "width": 64, "height": 64, "frames": 9, "seed": 1, "control": "default"}
    return node("AiprodVideo", prompt=prompt, **usual | inputs)


def saved(source: str) -> dict[str, Any]:
    return node("SaveVideo", video=[source, 0], filename_prefix="made", format="auto", codec="auto")


RED = node("EmptyImage", width=96, height=64, batch_size=9, color=0xFF0000)


class ComfyUI:
    """A running ComfyUI, whose folders and home are `folder`."""

    def __init__(self, url: str, folder: Path) -> None:
        self.url, self.folder, self.http = url, folder, httpx2.Client(base_url=url, timeout=60)

    def queue(self, nodes: dict[str, Any]) -> str:
        """The video of node `out` is saved."""
        answer = self.http.post("/prompt", json={"prompt": {"save": saved("out"), **nodes}, "client_id": "test"})
        assert answer.is_success, answer.text
        return answer.json()["prompt_id"]

    def end_of(self, queued: str) -> tuple[str, dict[str, Any]]:
        """The workflow's last message."""
        return tuple(until(lambda: self.http.get(f"/history/{queued}").json().get(queued))["status"]["messages"][-1])

    def make(self, nodes: dict[str, Any]) -> dict[str, Any]:
        """What the saved file has."""
        kind, said = self.end_of(queued := self.queue(nodes))
        assert kind == "execution_success", said.get("exception_message")
        (file,) = self.http.get(f"/history/{queued}").json()[queued]["outputs"]["save"]["images"]
        with av.open(str(self.folder / "output" / file["filename"]), "r") as container:
            frames = np.stack([frame.to_ndarray(format="rgb24") for frame in container.decode(video=0)])
            return {"codec": container.streams.video[0].codec.name, "frames": frames, "has_sound": bool(container.streams.audio)}


def use(url: str, *, home: Path) -> None:
    (home / ".aiprod.json").write_text(json.dumps({"server": url}), encoding="utf-8")


@pytest.fixture(scope="module")
def api(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Server]:
    """The real API, whose worker has one video and one preview for all requests."""
    files = {**FILES, "video": ("video/mp4", footage()), "thumbnail": ("image/webp", picture())}
    with serving(make_api(tmp_path_factory.mktemp("data")), draw=lambda request: files) as server:
        yield server


@pytest.fixture(scope="module")
def started(api: Server, tmp_path_factory: pytest.TempPathFactory) -> Iterator[ComfyUI]:
    folder, port = tmp_path_factory.mktemp("comfyui"), free_port()
    for name in ("custom_nodes", "user", "input", "web"):
        (folder / name).mkdir()
    (folder / "custom_nodes/aiprod").symlink_to(PACK)
    use(api.url, home=folder)
    places = ["--base-directory", folder, "--front-end-root", folder / "web", "--database-url", f"sqlite:///{folder}/user/comfyui.db"]
    command = [*COMMAND, "--cpu", "--listen", LOOPBACK, "--port", port, "--disable-api-nodes", *places]
    with running_program(command, port=port, ready="/queue", cwd=folder, log=folder / "log", variables={"HOME": str(folder)}) as (url, _):
        yield ComfyUI(url, folder)


@pytest.fixture
def comfy(started: ComfyUI, api: Server) -> ComfyUI:
    use(api.url, home=started.folder)
    api.received = []
    return started


def statuses(api: Server, prompt: str) -> list[str]:
    return [job["status"] for job in api.api.client().get("/v1/videos?limit=100").json()["data"] if job["prompt"] == prompt]


def test_every_model_of_the_menu_makes_a_video(comfy: ComfyUI, api: Server) -> None:
    _, menu = comfy.http.get("/object_info/AiprodVideo").json()["AiprodVideo"]["input"]["required"]["model"]
    assert {"default", "miniature", "miniature/distilled", "miniature/ic_lora"} <= set(menu["options"])
    nodes = {"red": RED, "clip": node("CreateVideo", images=["red", 0], fps=16.0), "out": video("a menu")}
    for name in menu["options"]:
        given = {"reference": ["clip", 0]} if name.endswith(("ic_lora", "optical_flow")) else {}
        nodes |= {name: video("a menu", model=name, **given), f"save {name}": saved(name)}
    assert comfy.make(nodes)["frames"].shape == (9, 64, 64, 3)
    assert {body.get("model", "default") for body in api.bodies("POST /v1/videos")} == set(menu["options"])


def test_what_is_connected_reaches_the_server(comfy: ComfyUI, api: Server) -> None:
    nodes = {
        "red": RED,
        "none": node("AiprodLora", name="default", scale=1.0),
        "lora": node("AiprodLora", name="distilled", scale=0.5, before=["none", 0]),
        "empty": node("PrimitiveString", value=""),
    }
    given = {"picture": ["red", 0], "loras": ["lora", 0], "negative_prompt": ["empty", 0]}
    comfy.make({**nodes, "out": video("все входы", model="miniature/ti2vid_one_stage", height=0, **given)})
    (body,) = api.bodies("POST /v1/videos")
    assert (body["prompt"], body["negative_prompt"], body["loras"]) == ("все входы", "", [{"name": "distilled", "scale": 0.5}])
    assert (body["width"], body["height"]) == (64, pytest.approx(43, abs=2)) and "input_reference" in body


def follow(comfy: ComfyUI, api: Server, **nodes: Any) -> bytes:
    """The file that the server gets for the video of node `clip`."""
    comfy.make({**nodes, "out": video("follow it", model="default", frames=1, reference=["clip", 0], control="canny")})
    return sent(api.bodies("POST /v1/videos")[-1])


def loaded(comfy: ComfyUI, name: str) -> dict[str, Any]:
    CLIPS[name].write(comfy.folder / "input" / name)
    return node("LoadVideo", file=name)


@pytest.mark.parametrize("name", CLIPS)
def test_a_loaded_file_arrives_as_players_show_it(name: str, comfy: ComfyUI, api: Server) -> None:
    assert_shows(follow(comfy, api, clip=loaded(comfy, name)), CLIPS[name].shown())


@pytest.mark.parametrize("name", TRIMMED)
def test_a_trimmed_file_arrives_trimmed(name: str, comfy: ComfyUI, api: Server) -> None:
    if not comfy.http.get("/object_info/Video Slice").json():
        pytest.skip("this version of ComfyUI cannot trim")
    for (start, duration), left in TRIMS.items():
        clip = node("Video Slice", video=["file", 0], start_time=start, duration=duration, strict_duration=False)
        assert_shows(follow(comfy, api, file=loaded(comfy, name), clip=clip), CLIPS[name].shown()[left])


@pytest.mark.parametrize("name", ["odd.mkv", "mpeg4.mp4"], ids=["odd sides", "with sound"])
def test_a_video_made_from_components_arrives(name: str, comfy: ComfyUI, api: Server) -> None:
    parts = node("GetVideoComponents", video=["file", 0])
    clip = node("CreateVideo", images=["parts", 0], audio=["parts", 1], fps=RATE)
    assert_shows(follow(comfy, api, file=loaded(comfy, name), parts=parts, clip=clip), CLIPS[name].shown())


def test_the_video_of_one_node_is_followed_by_the_next(comfy: ComfyUI, api: Server) -> None:
    assert follow(comfy, api, clip=video("lead")) == footage()


@pytest.mark.parametrize(("inputs", "said"), [({"model": "gone"}, "model 'gone' is not served"), ({}, "the worker was lost three times")])
def test_a_refusal_and_a_failure_are_shown_in_the_servers_words(inputs: dict[str, str], said: str, comfy: ComfyUI) -> None:
    kind, error = comfy.end_of(comfy.queue({"out": video("fail please", **inputs)}))
    assert kind == "execution_error" and said in error["exception_message"]


def test_previews_reach_the_page_and_its_cancel_button_reaches_the_server(comfy: ComfyUI, api: Server) -> None:
    with connect(f"{comfy.url.replace('http', 'ws')}/ws?clientId=test") as socket:
        socket.send(json.dumps({"type": "feature_flags", "data": {"supports_preview_metadata": True}}))
        queued = comfy.queue({"out": video("wait for a preview")})
        shown = next(each for each in socket if isinstance(each, bytes) and int.from_bytes(each[:4]) == PREVIEW_WITH_METADATA)
        comfy.http.post("/interrupt")
    red, green, _ = np.asarray(Image.open(io.BytesIO(shown[8 + int.from_bytes(shown[4:8]) :]))).mean(axis=(0, 1))
    assert red > 250 and green < 5
    assert comfy.end_of(queued)[0] == "execution_interrupted" and statuses(api, "wait for a preview") == ["cancelled"]


def test_the_cancel_button_ends_the_jobs_of_all_nodes(comfy: ComfyUI, api: Server) -> None:
    nodes = {f"node {seed}": video("wait together", seed=seed) for seed in range(3)}
    queued = comfy.queue({"out": video("wait together", seed=9), **nodes, **{f"save {name}": saved(name) for name in nodes}})
    until(lambda: len(statuses(api, "wait together")) == 4)
    comfy.http.post("/interrupt")
    assert comfy.end_of(queued)[0] == "execution_interrupted" and statuses(api, "wait together") == ["cancelled"] * 4


def test_a_workflow_that_fails_elsewhere_leaves_no_job_running(comfy: ComfyUI, api: Server) -> None:
    kind, _ = comfy.end_of(comfy.queue({"out": video("wait in vain"), "other": video("a", model="gone"), "save other": saved("other")}))
    assert kind == "execution_error" and statuses(api, "wait in vain") == ["cancelled"]


def test_the_miniature_draws_a_video_with_audio_and_a_still(comfy: ComfyUI, graph: Graph) -> None:
    use(graph.url, home=comfy.folder)
    parts = {"made": video("a big red ball bounces", picture=["red", 0]), "parts": node("GetVideoComponents", video=["made", 0])}
    made = comfy.make({"red": RED, **parts, "out": node("CreateVideo", images=["parts", 0], audio=["parts", 1], fps=["parts", 2])})
    red, green, _ = made["frames"][0].mean(axis=(0, 1))
    assert made["frames"].shape == (9, 64, 64, 3) and made["has_sound"] and red > 2 * green
    still = comfy.make({"out": video("a big red ball", frames=1)})
    assert (still["codec"], still["frames"].shape) == ("h264", (1, 64, 64, 3))
