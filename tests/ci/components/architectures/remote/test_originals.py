"""The same tests for SGLang, FastVideo and their stand-ins, so that these behave as the originals do.

An original runs where $AIPROD_TEST_SGLANG names the program `sglang`, or $AIPROD_TEST_FASTVIDEO a Python that has FastVideo.
`benchmarks/rivals/install_sglang.sh` makes an environment with SGLang. For FastVideo, run this in it:

    pip install --no-deps fastvideo==0.2.1 aiofiles remote-pdb torchdata
"""

import json
import os
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import httpx2
import pytest

from aiprod.cli.serving.local_server import LOOPBACK
from aiprod_components.architectures.remote import overlaps
from aiprod_components.errors import CancelledError, EngineError
from aiprod_components.media.decode import decode_video
from deployments.service.parsing.body import Body
from deployments.service.parsing.request_reader import RequestReader
from tests.support.components.architectures.remote import originals
from tests.support.components.architectures.remote.asking import Notes, Then, Until, family_at, make, start, until
from tests.support.components.architectures.remote.deployed import beside_miniature
from tests.support.components.architectures.remote.engines import STAND_INS, running
from tests.support.graph import Graph

PROGRAMS = {engine: os.environ.get(f"AIPROD_TEST_{engine.upper()}") for engine in ("sglang", "fastvideo")}
QUICK: dict[str, Any] = {"num_inference_steps": 2}
LONG: dict[str, Any] = {"prompt": "wait for it", "num_frames": 5, "num_inference_steps": 100}  # seconds of an original's work


@dataclass
class Neighbour:
    """A server. A stand-in holds a LONG video until it is released; an original just takes long."""

    engine: str
    url: str
    stand_in: Any = None

    def release(self) -> None:
        if self.stand_in is not None:
            self.stand_in.release.set()

    def family(self, **options: Any) -> Any:
        return family_at(self.url, engine=self.engine, **options)

    def jobs(self) -> dict[str, dict[str, Any]]:
        return {job["id"]: job for job in httpx2.get(f"{self.url}/v1/videos").json()["data"]}

    def ask(self, **fields: Any) -> str:
        """Begin a job without AIPROD, and return its id."""
        form = {name: (None, str(value)) for name, value in {"prompt": "a ball", "size": "64x64", "num_frames": 9, **fields}.items()}
        return httpx2.post(f"{self.url}/v1/videos", files=form).json()["id"]

    def delete(self, id: str) -> int:
        return httpx2.delete(f"{self.url}/v1/videos/{id}").status_code


@pytest.fixture(scope="module")
def s3() -> Iterator[str]:
    server = pytest.importorskip("moto.server").ThreadedMotoServer(LOOPBACK, port=0, verbose=False)
    server.start()
    yield f"http://{LOOPBACK}:{server.get_host_and_port()[1]}"
    server.stop()


@pytest.fixture(scope="module")
def original(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Callable[[str], str]]:
    """The URL of an engine's own server, which is started when it is first needed."""
    urls: dict[str, str] = {}

    def url_of(engine: str) -> str:
        if not (program := PROGRAMS[engine]):
            pytest.skip(f"name the real program in $AIPROD_TEST_{engine.upper()}")
        if engine not in urls:
            folder: Path = tmp_path_factory.mktemp(engine)
            more = {"s3": request.getfixturevalue("s3")} if engine == "sglang" else {}
            urls[engine] = servers.enter_context(getattr(originals, engine)(program, originals.write_wan(folder), folder, **more))
        return urls[engine]

    with ExitStack() as servers:
        yield url_of


@pytest.fixture(params=["stand-in", "original"])
def neighbour(request: pytest.FixtureRequest, engine: str, original: Any, monkeypatch: pytest.MonkeyPatch) -> Iterator[Neighbour]:
    if request.param == "stand-in":
        with running(stand_in := STAND_INS[engine]()) as server:
            yield Neighbour(engine, server.url, stand_in)
        return
    monkeypatch.setattr(overlaps, "CLOCK_SECONDS", 1.0)
    yield (neighbour := Neighbour(engine, original(engine)))
    until(lambda: all(job["status"] in ("completed", "failed") for job in neighbour.jobs().values()))
    for job in neighbour.jobs():
        neighbour.delete(job)


both, sglang, fastvideo = (pytest.mark.parametrize("engine", names) for names in (["sglang", "fastvideo"], ["sglang"], ["fastvideo"]))


@both
def test_a_video_comes_back_and_is_deleted_there_once_it_is_stored(neighbour: Neighbour) -> None:
    video = make(neighbour.family(), notes := Notes(), negative_prompt="", guidance_scale=4, **QUICK)
    assert (video.shape.num_frames, video.shape.width, video.shape.height, video.shape.frame_rate) == (9, 64, 64, 16)
    assert len(neighbour.jobs()) == 1
    notes.over = True
    until(lambda: not neighbour.jobs())


@both
def test_videos_that_are_asked_for_at_once_are_not_swapped(neighbour: Neighbour) -> None:
    family = neighbour.family(in_flight=3)
    stage = start(family)
    with ThreadPoolExecutor() as pool:
        videos = pool.map(lambda count: make(family, Notes(over=True), stage=stage, num_frames=count, **QUICK), (5, 9, 13))
        assert [video.shape.num_frames for video in videos] == [5, 9, 13]
    assert neighbour.jobs() == {}


@both
def test_after_a_cancellation_the_next_job_gets_its_own_video_and_both_are_deleted(neighbour: Neighbour) -> None:
    stage = start(family := neighbour.family())
    with pytest.raises(CancelledError):
        make(family, Notes(over=True), Until(0, CancelledError), stage=stage, **LONG)
    assert make(family, Notes(over=True), Then(neighbour.release), stage=stage, **QUICK).shape.num_frames == 9
    until(lambda: not neighbour.jobs())


@both
def test_a_new_process_waits_for_the_video_that_a_killed_one_began(neighbour: Neighbour) -> None:
    with pytest.raises(KeyboardInterrupt):
        make(neighbour.family(), notes := Notes(), Until(0), **LONG)
    begun = neighbour.jobs().keys()
    assert make(neighbour.family(), notes, Then(neighbour.release), **LONG).shape.num_frames == 5
    assert len(begun) == 1 and neighbour.jobs().keys() == begun


@both
def test_a_size_that_the_model_cannot_divide_is_rounded_before_the_server_sees_it(neighbour: Neighbour) -> None:
    """As 1920x1080 with Wan, which SGLang would round in silence, and which would end FastVideo."""
    body = Body({"prompt": "a red ball", "size": "64x72", "num_frames": 5, **QUICK}, is_json=True)
    planned = RequestReader({"h3": (family := neighbour.family())}).read(body)
    (step,) = planned.plan.steps
    assert start(family).run(step.call, Until()).shape == planned.request.video


@both
def test_a_refusal_comes_back_in_the_servers_words(neighbour: Neighbour) -> None:
    with pytest.raises(EngineError, match="h3's server: fps: Input should be a valid integer"):
        make(neighbour.family(), frame_rate=23.976)


@sglang
def test_sglang_makes_one_video_at_a_time_and_stops_one_that_is_deleted(neighbour: Neighbour) -> None:
    first = neighbour.ask(**LONG | {"num_inference_steps": 1000})
    until(lambda: neighbour.jobs()[first]["progress"])
    second = neighbour.ask(**QUICK)
    assert {name: job["status"] for name, job in neighbour.jobs().items()} == {first: "in_progress", second: "queued"}
    assert [neighbour.delete(first), neighbour.delete(first)] == [200, 404]
    until(lambda: neighbour.jobs()[second]["status"] == "completed")


@sglang
def test_sglangs_progress_is_passed_on(neighbour: Neighbour) -> None:
    with pytest.raises(CancelledError):
        make(neighbour.family(), Notes(over=True), progress := Until(1, CancelledError), **LONG)
    assert 0 < progress.seen[-1] < 100


@fastvideo
def test_fastvideo_says_nothing_of_a_job_until_it_has_ended(neighbour: Neighbour) -> None:
    asked, seen = neighbour.ask(**LONG), set[tuple[str, int]]()
    while (job := neighbour.jobs()[asked])["status"] != "completed":
        seen.add((job["status"], job["progress"]))
        neighbour.release()
    assert seen == {("queued", 0)}


@pytest.mark.skipif(not any(PROGRAMS.values()), reason="name a real program in $AIPROD_TEST_SGLANG or $AIPROD_TEST_FASTVIDEO")
def test_on_serve_a_client_gets_the_originals_videos_and_no_job_stays_there(original: Any, graph: Graph) -> None:
    neighbours = [Neighbour(engine, original(engine)) for engine, program in PROGRAMS.items() if program]
    with beside_miniature(graph, *({"name": each.engine, "engine": each.engine, "url": f"{each.url}/v1"} for each in neighbours)) as http:
        for neighbour in neighbours:
            body = {"model": neighbour.engine, "prompt": "a red ball", "size": "96x64", "num_frames": 9, **QUICK}
            assert decode_video(http.post("/v1/videos/sync", json=body).content).shape == (9, 64, 96, 3)
        until(lambda: not any(neighbour.jobs() for neighbour in neighbours))


def test_a_video_that_sglang_moves_into_a_bucket_is_read_from_there(original: Any, request: pytest.FixtureRequest) -> None:
    import boto3

    neighbour = Neighbour("sglang", original("sglang"))
    access = {"aws_access_key_id": "test", "aws_secret_access_key": "test", "region_name": "us-east-1"}
    s3 = boto3.client("s3", endpoint_url=request.getfixturevalue("s3"), **access)
    s3.create_bucket(Bucket=originals.BUCKET)
    with pytest.raises(EngineError, match="into a bucket that answers 403"):
        make(neighbour.family(), Notes(over=True), **QUICK)
    reading = {"Effect": "Allow", "Principal": "*", "Action": "s3:GetObject", "Resource": f"arn:aws:s3:::{originals.BUCKET}/*"}
    s3.put_bucket_policy(Bucket=originals.BUCKET, Policy=json.dumps({"Version": "2012-10-17", "Statement": [reading]}))
    assert make(neighbour.family(), Notes(over=True), **QUICK).shape.num_frames == 9
    assert len(s3.list_objects_v2(Bucket=originals.BUCKET)["Contents"]) == 2 and neighbour.jobs() == {}
