"""Measure uploads and downloads."""

import json
import random
from collections.abc import Iterator
from pathlib import Path

import httpx2
from sqlalchemy import update

from aiprod_client import VideoSettings
from aiprod_client import video_pb2 as pb
from benchmarks.width.bare_server import CHUNK_BYTES, SERVICE
from benchmarks.width.features import CLIENT, COMMAND, GRPC, HTTP, Feature, Pair, Pairs, run_aiprod, run_bare
from benchmarks.width.site import PROMPT, Site
from deployments.jobs.tables import jobs
from deployments.storage.artifacts import batch_file_key, file_key

MEGABYTES = (5, 50)


def _random_file(site: Site, megabytes: int) -> Path:
    """Write a file to send. The server stores a medium without decoding it."""
    (path := site.folder / "sent.mp4").write_bytes(random.Random(0).randbytes(megabytes * 10**6))
    return path


def _post(client: httpx2.Client, route: str, path: Path, *, purpose: str) -> dict[str, object]:
    with path.open("rb") as file:
        name = f"received{path.suffix}"
        return client.post(route, files={"file": (name, file)}, data={"purpose": purpose}).raise_for_status().json()


def _upload_by_bare_grpc(site: Site, path: Path) -> int:
    def pieces() -> Iterator[bytes]:
        yield f"received{path.suffix}".encode()
        with path.open("rb") as file:
            while chunk := file.read(CHUNK_BYTES):
                yield chunk

    return json.loads(site.bare_grpc.stream_unary(f"/{SERVICE}/Upload")(pieces()))["bytes"]


def _uploaded(site: Site, file_id: object) -> int:
    """Return a file's size, and delete it, as the bare server's next upload does. The API's own deletion would add a request."""
    size = site.storage.files.get("local", str(file_id)).bytes
    site.storage.files.delete("local", str(file_id))
    site.storage.artifacts.delete(batch_file_key(str(file_id)))
    return size


def upload(site: Site, megabytes: int) -> Pairs:
    path = _random_file(site, megabytes)
    by_http = lambda: _post(site.bare_http, "/files", path, purpose="user_data")["bytes"]  # noqa: E731
    return {
        HTTP: Pair(lambda: _uploaded(site, _post(site.http, "/v1/files", path, purpose="user_data")["id"]), by_http),
        GRPC: Pair(lambda: _uploaded(site, site.grpc.upload_media(path).id), lambda: _upload_by_bare_grpc(site, path)),
        CLIENT: Pair(lambda: _uploaded(site, site.client.upload_media(path)), by_http),
    }


def batch_file(site: Site, lines: int) -> Pairs:
    path = site.folder / "sent.jsonl"
    requests = ({"custom_id": str(number), "method": "POST", "url": "/v1/videos", "body": {"prompt": PROMPT}} for number in range(lines))
    path.write_text("".join(json.dumps(request) + "\n" for request in requests), encoding="utf-8")
    return {
        HTTP: Pair(
            lambda: _uploaded(site, _post(site.http, "/v1/files", path, purpose="batch")["id"]),
            lambda: _post(site.bare_http, "/files", path, purpose="batch")["bytes"],
        ),
        GRPC: Pair(lambda: _uploaded(site, site.grpc.upload_file(path.read_bytes()).id), lambda: _upload_by_bare_grpc(site, path)),
    }


def _large_video(site: Site, path: Path) -> str:
    """Make a video, replace its file by another, and return its id."""
    video = site.client.generate(PROMPT, VideoSettings(pipeline="distilled", size="64x64", num_frames=5)).id
    job = site.storage.jobs.get(video or "")
    assert job is not None and job.output is not None
    site.storage.artifacts.put(file_key(job.output["prefix"], "video"), path.read_bytes())
    output = {**job.output, "files": {**job.output["files"], "video": ["video/mp4", path.stat().st_size]}}
    with site.storage.database.write() as connection:
        connection.execute(update(jobs).where(jobs.c.id == job.id).values(output=output))
    return job.id


def download(site: Site, megabytes: int) -> Pairs:
    path = _random_file(site, megabytes)
    video = _large_video(site, path)
    _post(site.bare_http, "/files", path, purpose="user_data")
    bare_route = "/files/received.mp4"
    target = site.folder / "downloaded.mp4"

    def save(client: httpx2.Client, route: str) -> int:
        with client.stream("GET", route) as answer, target.open("wb") as file:
            return sum(map(file.write, answer.raise_for_status().iter_bytes()))

    def by_command() -> int:
        run_aiprod("jobs", "download", video, "--output", target, "--server", site.server.url)
        return target.stat().st_size

    by_http = lambda: save(site.bare_http, bare_route)  # noqa: E731
    return {
        HTTP: Pair(lambda: save(site.http, f"/v1/videos/{video}/content"), by_http),
        GRPC: Pair(
            lambda: sum(len(chunk.data) for chunk in site.grpc.chunks(pb.DownloadVideoRequest(id=video))),
            lambda: sum(map(len, site.bare_grpc.unary_stream(f"/{SERVICE}/Download")(b"received.mp4"))),
        ),
        CLIENT: Pair(lambda: site.client.download(video, target).size, by_http),
        COMMAND: Pair(by_command, lambda: int(run_bare("download", f"{site.bare_http.base_url}{bare_route}", target))),
    }


FEATURES = (
    Feature("upload", "MB", MEGABYTES, upload),
    Feature("download", "MB", MEGABYTES, download),
    Feature("batch's file", "lines", (5_000, 50_000), batch_file),
)
