"""Downloads: whole and in part, their names, and what they hold up."""

import asyncio
import json
import threading
from urllib.parse import quote

import pytest

from deployments.jobs.records import Claim
from deployments.storage.artifacts import part_key
from testbed.servers.api import FILES, Api
from tests.support.deployments.api.asking import made


def test_downloads_that_wait_for_the_store_hold_up_nobody_else(api: Api, monkeypatch: pytest.MonkeyPatch) -> None:
    video = api.client().post("/v1/videos", json={"prompt": "a red ball"}).json()
    api.finish(api.claim())
    answers, stat = threading.Event(), api.storage.artifacts.stat

    def hang(key: str) -> object:
        assert answers.wait(60)
        return stat(key)

    monkeypatch.setattr(api.storage.artifacts, "stat", hang)

    async def run() -> None:
        caller = await api.service.authenticate(None, scope="read")
        downloads = [asyncio.create_task(api.service.content(video["id"], caller=caller)) for _ in range(50)]
        await asyncio.sleep(0.05)
        page = await asyncio.wait_for(api.service.list(caller=caller), 30)
        assert [each["id"] for each in page["data"]] == [video["id"]] and not any(download.done() for download in downloads)
        answers.set()
        assert {content.media_type for content in await asyncio.gather(*downloads)} == {"video/mp4"}

    asyncio.run(run())


def test_a_range_of_the_content_is_answered_as_such(api: Api) -> None:
    client, video = api.client(), made(api)
    path = f"/v1/videos/{video['id']}/content"
    early = client.get(path)
    assert (early.status_code, early.headers["x-should-retry"]) == (409, "false")
    api.finish(api.claim(), {**FILES, "video": ("video/mp4", bytes(range(100)))})
    whole = client.get(path)
    assert (whole.status_code, whole.content, whole.headers["accept-ranges"]) == (200, bytes(range(100)), "bytes")
    for asked, start, end in (("0-9", 0, 10), ("90-", 90, 100), ("-5", 95, 100), ("50-1000", 50, 100), ("0-0", 0, 1)):
        part = client.get(path, headers={"range": f"bytes={asked}"})
        assert (part.status_code, part.content) == (206, bytes(range(start, end))), asked
        assert part.headers["content-range"] == f"bytes {start}-{end - 1}/100"
    assert client.get(path, headers={"range": "Bytes=0-9"}).status_code == 206
    for asked in ("100-", "200-300", "-0"):
        refused = client.get(path, headers={"range": f"bytes={asked}"})
        assert refused.status_code == 416 and refused.json()["error"]["code"] == "range_not_satisfiable", asked
        assert refused.headers["content-range"] == "bytes */100", asked
    for asked in ("bytes=9-3", "bytes=1-2,4-5", "pages=1-2", "bytes=x-y", "bytes=-"):
        assert client.get(path, headers={"range": asked}).status_code == 200, asked
    tag = whole.headers["etag"]
    for known in (tag, f"W/{tag}", f'"another", W/{tag}', f'"an,other",{tag} , "third"', "*", " * "):
        unchanged = client.get(path, headers={"if-none-match": known})
        assert (unchanged.status_code, unchanged.headers["etag"], unchanged.content) == (304, tag, b""), known
        assert unchanged.headers["cache-control"] == whole.headers["cache-control"]
    for other in ('"another"', 'W/"another", "third"', tag.strip('"'), '"*"', ""):
        assert client.get(path, headers={"if-none-match": other}).status_code == 200, other
    assert client.get(path, headers={"range": "bytes=0-9", "if-range": tag}).status_code == 206
    assert client.get(path, headers={"range": "bytes=0-9", "if-range": '"another"'}).status_code == 200
    assert client.get(path, params={"variant": "thumbnail"}).content == b"thumbnail"
    assert client.get(path, params={"variant": "poster"}).json()["error"]["param"] == "variant"


def test_a_download_is_named_by_what_it_shows(api: Api) -> None:
    names = {  # by prompt: for programs that read ASCII alone, and for others
        "A red ball!": ("a-red-ball", "a-red-ball"),
        "../../etc/passwd\r\nx: y": ("etc-passwd-x-y", "etc-passwd-x-y"),
        "Красный ball": ("ball", "красный-ball"),
        "红球": ("", "红球"),
        "लाल गेंद": ("", "लाल-गेंद"),
        "👩‍🚀": ("video", "video"),
    }
    for prompt, (plain, name) in names.items():
        video, client = made(api, prompt=prompt), api.client()
        api.finish(api.claim())
        end = video["id"][-6:]
        for variant, rest in (("video", ".mp4"), ("thumbnail", "-thumbnail.webp")):
            said = client.get(f"/v1/videos/{video['id']}/content", params={"variant": variant}).headers["content-disposition"]
            other = "" if plain == name else f"; filename*=UTF-8''{quote(name)}-{end}{rest}"
            assert said == f'inline; filename="{f"{plain}-{end}".lstrip("-")}{rest}"{other}'


def test_a_stream_whose_later_parts_are_deleted_does_not_end_as_if_it_were_whole(api):
    made(api, stream=True)
    job = api.claim()
    api.storage.artifacts.put(part_key(job.id, 0, is_checked=False), b"avcC1234")
    api.storage.jobs.finish(Claim.of(job), {"parts": 2}, [], None)
    assert api.client().get(f"/v1/videos/{job.id}/stream?offset=8").status_code == 404


@pytest.mark.parametrize("bucket_link", [None, "http://127.0.0.1/bucket"])
@pytest.mark.parametrize("method", ["GET", "HEAD"])
def test_warnings_come_with_a_download_but_not_with_a_signed_link(make_api, monkeypatch, method, bucket_link):
    api = make_api(keys=True)
    owner = api.client(api.key("acme"))
    video = owner.post("/v1/videos", json={"prompt": "a 猫 surfs"}).json()
    api.finish(api.claim())
    monkeypatch.setattr(api.storage.artifacts, "link", lambda key: bucket_link)
    own = owner.request(method, f"/v1/videos/{video['id']}/content", follow_redirects=False)
    assert json.loads(own.headers["x-aiprod-warnings"]) == video["warnings"]
    link = owner.post(f"/v1/videos/{video['id']}/links").json()["video"]
    viewed = api.client().request(method, link, follow_redirects=False)
    assert viewed.status_code == own.status_code and "x-aiprod-warnings" not in viewed.headers
