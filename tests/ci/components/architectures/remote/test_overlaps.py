"""FastVideo swaps the results of jobs that overlap; every job still gets its own. The videos are told apart by their lengths."""

import re
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

import httpx2
import pytest
import yaml

from aiprod_components.architectures.remote import engine as module
from aiprod_components.architectures.remote.remote_video import read_remote_video
from aiprod_components.errors import CancelledError, ConfigError, EngineError
from deployments.config.serve_config import check_config
from tests.support.components.architectures.remote.asking import Notes, Then, Until, family_at, make, start, until
from tests.support.components.architectures.remote.engines import FastVideo, running
from tests.support.graph import ROOT
from tests.support.scripted import Answer
from tests.support.served import Server

OTHER: dict[str, Any] = {"prompt": "wait for another tenant's video", "num_frames": 5}
OWN: dict[str, Any] = {"prompt": "wait for mine", "num_frames": 9}


@pytest.fixture
def engine() -> FastVideo:
    return FastVideo()


@pytest.fixture
def server(engine: FastVideo) -> Iterator[Server]:
    with running(engine) as server:
        yield server


@pytest.fixture
def family(server: Server) -> Any:
    return family_at(server.url, engine="fastvideo")


class Overtaken(Notes):
    """Notes before whose first writing something happens: the stage has seen the server idle, and has not asked yet."""

    def __init__(self, act: Callable[[], Any]) -> None:
        super().__init__()
        self._acts = [act]

    def write(self, text: str) -> None:
        if self._acts:
            self._acts.pop()()
        super().write(text)


def ask_directly(server: Server, **fields: Any) -> str:
    """Begin a job as another client of the server does, and return its address."""
    form = {name: (None, str(value)) for name, value in {"size": "64x64", **fields}.items()}
    return f"{server.url}/v1/videos/{httpx2.post(f'{server.url}/v1/videos', files=form).json()['id']}"


def begin_and_die(family: Any, notes: Notes, **fields: Any) -> None:
    with pytest.raises(KeyboardInterrupt):
        make(family, notes, Until(0), **fields)


def test_the_stand_in_hands_the_next_job_a_deleted_jobs_video(engine: FastVideo, server: Server) -> None:
    httpx2.delete(ask_directly(server, **OTHER))
    own = ask_directly(server, **OWN)
    engine.release.set()
    assert httpx2.get(own).json()["status"] == "completed"
    assert read_remote_video(httpx2.get(f"{own}/content").content, name="it").shape.num_frames == 5


@pytest.mark.parametrize("is_replaced", [False, True], ids=["same replica", "new replica"])
@pytest.mark.parametrize("end", ["cancelled", "attempt lost", "killed"])
def test_the_next_job_waits_for_work_that_nobody_waits_for(end: str, is_replaced: bool, engine: FastVideo, family: Any) -> None:
    stage, notes, error = start(family), Notes(), KeyboardInterrupt if end == "killed" else CancelledError
    notes.over = end == "cancelled"
    with pytest.raises(error):
        make(family, notes, Until(0, error), stage=stage, **OTHER)
    video = make(family, progress=Then(engine.release.set), stage=None if is_replaced else stage, **OWN)
    assert (video.shape.num_frames, engine.max_concurrent, len(engine.asked)) == (9, 1, 2)


def test_the_next_job_waits_for_one_that_was_given_up(
    engine: FastVideo, server: Server, family: Any, monkeypatch: pytest.MonkeyPatch
) -> None:
    stage = start(family)
    server.answers = {"GET /v1/videos/video_1": Answer(b"{}", 503)}
    with monkeypatch.context() as patch:
        patch.setattr(module, "MAX_UNREACHABLE_SECONDS", 0.0)
        with pytest.raises(EngineError, match="has not sent this video"):
            make(family, stage=stage, **OTHER)
    video = make(family, progress=Then(engine.release.set), stage=stage, **OWN)
    assert (video.shape.num_frames, engine.max_concurrent) == (9, 1)


def test_a_new_replica_takes_the_video_that_its_job_had_begun(engine: FastVideo, family: Any) -> None:
    begin_and_die(family, notes := Notes(), **OTHER)
    first = make(family, progress=Then(engine.release.set), **OWN)  # another job gets to the new replica first
    resumed = make(family, notes, **OTHER)
    assert (first.shape.num_frames, resumed.shape.num_frames, len(engine.asked)) == (9, 5, 2)


def test_more_in_flight_count_as_one(engine: FastVideo, server: Server, caplog: pytest.LogCaptureFixture) -> None:
    family = family_at(server.url, engine="fastvideo", in_flight=2)
    stage, waiting = start(family), set[int]()

    def frames_of(num_frames: int) -> int:
        def wait() -> None:
            waiting.add(num_frames)
            if len(waiting) == 2:
                engine.release.set()

        return make(family, progress=Then(wait), stage=stage, prompt="wait for it", num_frames=num_frames).shape.num_frames

    with ThreadPoolExecutor() as pool:
        assert (list(pool.map(frames_of, (5, 9))), engine.max_concurrent) == ([5, 9], 1)
    assert "in_flight 2 of h3 counts as 1" in caplog.text


def test_a_replica_that_is_overtaken_while_it_writes_its_note_waits(engine: FastVideo, family: Any) -> None:
    notes = Overtaken(lambda: begin_and_die(family, Notes(), **OTHER))
    video = make(family, notes, Then(engine.release.set), **OWN)
    assert (video.shape.num_frames, engine.max_concurrent, len(engine.asked)) == (9, 1, 2)


def test_two_replicas_that_ask_at_the_same_moment_both_ask_again(engine: FastVideo, server: Server, family: Any) -> None:
    first, second = Notes(), Notes()
    server.answers = {"GET /v1/videos": Answer(b'{"data": []}')}  # both have looked before either asks
    begin_and_die(family, first, **OTHER)
    begin_and_die(family, second, **OWN)
    server.answers = {}
    engine.release.set()
    assert (make(family, first, **OTHER).shape.num_frames, make(family, second, **OWN).shape.num_frames) == (5, 9)
    assert (engine.max_concurrent, len(engine.asked)) == (2, 4)


def test_a_job_that_overlapped_is_not_deleted_so_that_its_neighbour_learns_of_it(engine: FastVideo, server: Server, family: Any) -> None:
    first, second = Notes(), Notes()
    server.answers = {"GET /v1/videos": Answer(b'{"data": []}')}
    begin_and_die(family, first, **OTHER)
    begin_and_die(family, second, **OWN)
    server.answers, first.over = {}, True
    engine.release.set()
    assert make(family, first, **OTHER).shape.num_frames == 5
    assert engine.ended == ["video_3"]
    assert make(family, second, **OWN).shape.num_frames == 9


def test_a_job_ran_alone_although_the_one_before_it_is_deleted_meanwhile(engine: FastVideo, family: Any) -> None:
    stage, first = start(family), Notes()
    make(family, first, stage=stage)

    def store_the_first() -> None:
        first.over = True
        until(lambda: engine.ended)
        engine.release.set()

    assert make(family, progress=Then(store_the_first), stage=stage, **OWN).shape.num_frames == 9
    assert len(engine.asked) == 2


def test_another_clients_failure_is_not_taken_for_ours(engine: FastVideo, server: Server, family: Any) -> None:
    def intrude() -> None:
        if not engine.release.is_set():
            ask_directly(server, prompt="fail please", num_frames=5)
            engine.release.set()

    assert make(family, progress=Then(intrude), **OWN).shape.num_frames == 9


def test_a_video_that_overlaps_every_time_is_given_up(engine: FastVideo, family: Any) -> None:
    begin = engine.begin

    def begin_beside_another(job: dict[str, Any], fields: dict[str, Any]) -> None:
        other = engine.jobs[f"beside {job['id']}"] = {**job, "id": f"beside {job['id']}"}
        begin(job, fields)
        begin(other, fields | OTHER)

    engine.begin = begin_beside_another
    engine.release.set()
    with pytest.raises(EngineError, match="made it beside another, 5 times"):
        make(family, **OWN)
    assert len(engine.asked) == 5


def test_a_server_that_lists_no_jobs_is_not_asked(engine: FastVideo, server: Server, family: Any) -> None:
    server.answers = {"GET /v1/videos": Answer(b"{}")}
    with pytest.raises(EngineError, match="does not list its jobs"):
        make(family)
    assert engine.asked == []


@pytest.mark.parametrize(
    "replicas",
    [{"num_replicas": 2}, {"num_replicas": "auto"}, {"autoscaling_config": {"min_replicas": 1, "max_replicas": 2}}],
    ids=str,
)
def test_a_second_replica_is_refused_for_fastvideo_alone(replicas: dict[str, Any], tmp_path: Path) -> None:
    config = yaml.safe_load((ROOT / "examples/other-engines.yaml").read_text(encoding="utf-8"))
    for application in config["applications"][:-1]:
        application["deployments"] = [{"name": "engine", **replicas}]
    (tmp_path / "config.yaml").write_text(yaml.safe_dump(config), encoding="utf-8")
    with pytest.raises(ConfigError) as raised:
        check_config(tmp_path / "config.yaml")
    assert re.findall(r"(\w+)\.engine may have several replicas, and (\w+)", raised.value.message) == [("fastwan", "FastVideo")]
