"""Media that a request names by URL are fetched, in whatever form clients write it."""

import asyncio
import json
from typing import Any

import pytest

from deployments.service.auth import Caller
from deployments.service.parsing.body import Body
from testbed.servers.api import Api
from tests.support.bodies import footage, picture
from tests.support.deployments.api.asking import SMALL
from tests.support.deployments.api.fixtures import MakeApi
from tests.support.deployments.listening import saying, serving
from tests.support.nobody import PLACE

CHAT = {"type": "image_url", "image_url": {"url": "URL", "detail": "auto"}}
WAYS: dict[str, dict[str, Any]] = {
    "the URL alone": {"input_reference": "URL"},
    "a part of a chat": {"input_reference": CHAT},
    "the same in a form": {"input_reference": json.dumps(CHAT)},
    "keyframes in a form": {"keyframes": json.dumps([{"frame": 0, "image_url": "URL"}])},
}


@pytest.mark.parametrize("way", WAYS)
def test_an_image_at_a_url_is_fetched(way: str, make_api: MakeApi) -> None:
    api = make_api(outgoing={"enabled": True, "allow_networks": ["127.0.0.0/8"]})

    async def plan() -> tuple[Any, int]:
        async with serving(saying(picture())) as server:
            url = f"http://127.0.0.1:{server.port}/a.png"
            fields = {"prompt": "a red ball", **json.loads(json.dumps(WAYS[way]).replace("URL", url))}
            planned = await api.service.plan(Body(fields, is_json="form" not in way), caller=Caller("ada", frozenset({"write"})))
            return planned.request, len(server.heads)

    request, fetched = asyncio.run(plan())
    assert fetched == 1 and (request.keyframes if "keyframes" in way else request.image)


def test_a_video_at_a_url_is_fetched(make_api: MakeApi) -> None:
    api = make_api(outgoing={"enabled": True, "allow_networks": ["127.0.0.0/8"]})
    video = footage()

    async def plan() -> Any:
        async with serving(saying(video)) as server:
            fields = {"prompt": "a red ball", "num_frames": 5, "reference_video": f"http://127.0.0.1:{server.port}/a.mp4"}
            return await api.service.plan(Body(fields, is_json=True), caller=Caller("ada", frozenset({"write"})))

    assert asyncio.run(plan()).request.reference_video.footage.data == video


@pytest.mark.parametrize("scheme", ["https", "HTTPS", "Http"])
def test_an_address_is_known_as_one_however_its_scheme_is_written(scheme: str, api: Api) -> None:
    medium = {"image_url": f"{scheme}://{PLACE}/a.png"}
    refused = api.client().post("/v1/videos", json={**SMALL, "input_reference": medium}).json()["error"]
    assert refused["param"] == "input_reference.image_url" and "outgoing.enabled: true" in refused["message"]
