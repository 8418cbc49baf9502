"""Long videos of the miniature, played while they are made: over HTTP, gRPC, the client and the command line."""

import asyncio
import io
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from dataclasses import replace
from itertools import pairwise

import av
import httpx2
import numpy as np
import pytest
import torch
from typer.testing import CliRunner

from aiprod.cli.main import app
from aiprod.cli.serving.server_setup import child_environment
from aiprod_client import AiprodClientError, Client, Retries, VideoCancelledError, VideoFailedError, grpc_client, playback, routes
from aiprod_client import video_pb2 as pb
from aiprod_components.calls.stream import EncodePart, StreamPart
from aiprod_components.local import LocalStages, NoProgress
from aiprod_components.media.decode import decode_video
from aiprod_components.media.output.encoders import Encoder
from aiprod_components.media.output.fragments import encode_fragment, header_bytes
from aiprod_components.media.output.options import Encoding
from aiprod_components.pipelines import parse_request
from aiprod_components.pipelines.features.streams import with_stream_parts
from aiprod_components.plan import fill, identify
from aiprod_components.tensors import Waveform
from deployments.api.grpc import servicer as grpc
from deployments.storage import artifacts
from testbed.servers.api import FAMILY
from tests.support.deployments.api.asking import asked, eventually
from tests.support.deployments.moderation.stand_in import moderations, verdict
from tests.support.scripted import Answer
from tests.support.streams import first_part, times_of
from tests.support.whole_server import LONG, SHORT, whole_server

LEVELS = 3  # of 255, on average: two encodings of the same frames, each at rate factor 14


@pytest.fixture
def server(tmp_path):
    with whole_server(tmp_path) as server:
        yield server


def audio_of(data):
    with av.open(io.BytesIO(data)) as container:
        return np.concatenate([frame.to_ndarray() for frame in container.decode(audio=0)], axis=1)


def assert_same_video(stream, file, *, frame_rate=16):
    shown, made = decode_video(stream).float(), decode_video(file).float()
    assert times_of(stream, "video") == pytest.approx([number / frame_rate for number in range(len(made))])
    assert (shown - made).abs().mean(dim=(1, 2, 3)).max() < LEVELS


def read(pieces, size):
    data = b""
    while len(data) < size:
        data += next(pieces)
    return data


@pytest.mark.parametrize("frame_rate", [16.0, 23.976])
def test_fragments_that_are_encoded_apart_join_without_a_gap_or_a_click(frame_rate):
    rate, ends = 16_000, [0, 33, 57, 61]
    tone = (0.5 * torch.sin(torch.arange(5 * rate) * 2 * torch.pi * 440 / rate)).expand(1, 2, -1)
    parts = []
    for number, (start, end) in enumerate(pairwise(ends)):
        known = Waveform(tone[:, :, number * 100 : round(end / frame_rate * rate)], rate)
        frames = [torch.zeros(1, end - start, 32, 32, 3, dtype=torch.uint8)]
        place = {"number": number, "start": start, "is_last": end == ends[-1], "audio_start": number * 100 / rate}
        data = encode_fragment(frames, frame_rate=frame_rate, audio=known, encoder=Encoder(Encoding()), **place)
        parts.append(StreamPart(number, data, header_bytes(data)))
    stream = b"".join(part.added for part in parts)
    assert len({part.data[: part.header_bytes] for part in parts}) == 1
    assert times_of(stream, "video") == pytest.approx([number / frame_rate for number in range(61)], abs=1e-4)
    assert np.diff(times_of(stream, "audio")) == pytest.approx(1024 / rate)
    inner = slice(1024, round(61 / frame_rate * rate) - 1024)  # the first and the last packet fade
    assert np.abs(audio_of(stream)[:, inner] - tone[0, :, inner].numpy()).max() < 0.05  # a click would have the tone's 0.5


def test_a_stream_adds_steps_and_leaves_those_of_the_video_as_they_are():
    plain, streamed = (asked(num_frames=241, seed=1, stream=stream).plan for stream in (False, True))
    assert identify(plain, fingerprint="").items() < identify(streamed, fingerprint="").items() and streamed.output == "video"
    assert [step.call.start for step in streamed.steps if step.is_side_effect] == [0, *range(33, 241, 24)]
    assert asked(seed=1, stream=True).plan == asked(seed=1).plan


@pytest.mark.parametrize("fields", [{"double_frame_rate": True}, {"extends": (13,)}, {"best_of": 2, "frame_rate": 120.0}])
@pytest.mark.slow
def test_chunks_that_are_decoded_for_the_stream_alone_are_the_videos_with_its_watermark(fields):
    family = replace(FAMILY, watermark="visible", chaining=replace(FAMILY.chaining, decoded_bytes=0))
    given = {"prompt": "a ball", "pipeline": "ti2vid_one_stage", "num_frames": 37, "height": 32, "width": 32, "num_inference_steps": 1}
    request, stages, made = parse_request(given | fields, family=family), LocalStages(family, device=torch.device("cpu")), {}
    plan = with_stream_parts(request.plan(family))
    for step in plan.steps:
        made[step.name] = stages[step.stage_id].run(fill(step.call, made), NoProgress())
    stream = b"".join(made[step.name].added for step in plan.steps if isinstance(step.call, EncodePart))
    assert_same_video(stream, made["video"].data, frame_rate=request.finished_video.frame_rate)


def test_the_first_chunk_plays_before_the_second_is_begun_and_the_whole_is_the_video(server):
    server.held.add("draft_2")
    first = first_part(server, video_id := server.ask(LONG))
    with server.http.stream("GET", f"/v1/videos/{video_id}/stream") as answer:
        over_http, over_grpc = answer.iter_bytes(), server.grpc.play(video_id)
        assert read(over_http, len(first)) == read(over_grpc, len(first)) == first and len(decode_video(first)) == 33
        assert answer.headers["content-type"].startswith('video/mp4; codecs="avc1.6400') and "mp4a.40.2" in answer.headers["content-type"]
        server.held.clear()
        stream = first + b"".join(over_http)
        assert stream == first + b"".join(over_grpc)
    file = server.client.download(video_id).data
    assert_same_video(stream, file)
    # Magnitudes, since the vocoder's phases depend on where it begins.
    blocks = audio_of(file).shape[1] // 512 - 4
    heard, made = (np.abs(np.fft.rfft(audio_of(each)[:, : blocks * 512].reshape(2, blocks, 512))) for each in (stream, file))
    assert np.mean((heard - made) ** 2) < 0.1 * np.mean(made**2)


def test_late_and_reconnecting_clients_get_the_same_bytes(server, tmp_path, monkeypatch):
    video_id = server.make(LONG)["id"]
    path = f"/v1/videos/{video_id}/stream"
    whole = server.http.get(path).content
    monkeypatch.setattr(routes, "STREAM_PIECE_BYTES", 5000)
    monkeypatch.setattr(grpc, "STREAM_BYTES", 5000)
    server.server.cuts["stream"] = [100, 3000]
    assert b"".join(server.client.play(video_id)) == b"".join(server.grpc.play(video_id)) == whole and len(decode_video(whole)) == 65
    assert server.http.get(path, params={"offset": 7, "length": len(whole) - 9}).content == whole[7:-2]
    assert [server.http.get(path, params={"offset": len(whole) + more}).status_code for more in (0, 1)] == [200, 416]
    with pytest.raises(AiprodClientError, match="offset must be at least 0"):
        next(server.grpc.play(video_id, offset=-1))
    for more in ([], ["-o", str(tmp_path / "a.mp4")]):
        result = CliRunner().invoke(app, ["jobs", "play", "last", "--server", server.server.url, *more])
        assert ((tmp_path / "a.mp4").read_bytes() if more else result.stdout_bytes) == whole
    server.client.delete(video_id)
    assert server.files(video_id) == set()


@pytest.mark.parametrize("loss", ["replica", "dispatcher"])
@pytest.mark.slow
def test_a_stream_goes_on_after_the_loss_of_its(server, loss):
    server.held |= {"part_2", "part_3"}
    first = first_part(server, video_id := server.ask(LONG))
    pieces = server.client.play(video_id)
    assert read(pieces, len(first)) == first
    server.lost.add("part_2") if loss == "replica" else server.replace_dispatcher()
    server.held.clear()
    stream = first + b"".join(pieces)
    job = server.api.storage.jobs.get(video_id)
    assert (job.workers_lost, job.attempt, server.runs.count("part_1")) == ((1, 1, 1) if loss == "replica" else (0, 2, 1))
    assert stream == b"".join(server.client.play(video_id))
    assert_same_video(stream, server.client.download(video_id).data)


def test_a_client_outlasts_a_proxy_that_ends_silent_requests_and_a_restart(server, monkeypatch):
    monkeypatch.setattr(playback, "RECONNECT_SECONDS", 0.01)
    server.held.add("prompt")
    path, cut = f"/v1/videos/{(video_id := server.ask(SHORT))}", Answer(b"<html>Gateway Time-out</html>", 504)
    with Client(server.server.url, retries=Retries(most=1, first_delay=0.01)) as client, ThreadPoolExecutor() as pool:

        def is_asked_again(**options):
            server.server.received.clear()
            played = pool.submit(b"".join, client.play(video_id, **options))
            eventually(lambda: played.done() or server.server.calls.count(f"GET {path}/stream") > 4)
            return played

        server.server.answers[f"GET {path}/stream"] = cut
        impatient = is_asked_again()
        assert not impatient.done()
        server.held.clear()
        assert impatient.exception().status == 504  # the video is completed: this is no silence
        patient = is_asked_again(patience=100)
        server.server.answers.clear()
        assert patient.result() == client.download(video_id).data


def test_a_call_over_grpc_is_continued_when_serve_has_lost_the_ingress(server, monkeypatch):
    video_id, stream, lost = server.make(SHORT)["id"], server.grpc._stream, [AiprodClientError("the actor died", code="internal")] * 6

    def breaking(*arguments):
        if lost:
            raise lost.pop()
        return stream(*arguments)

    monkeypatch.setattr(server.grpc, "_stream", breaking)
    monkeypatch.setattr(grpc_client, "DEFAULT_RETRIES", Retries(first_delay=0))
    monkeypatch.setattr(playback, "RECONNECT_SECONDS", 0)
    assert b"".join(server.grpc.play(video_id, patience=100)) == server.client.download(video_id).data


@pytest.mark.slow
def test_the_command_ends_quietly_when_its_player_is_closed(server):
    video = server.make(SHORT)
    command = [sys.executable, "-m", "aiprod.cli.main", "jobs", "play", video["id"], "--server", server.server.url]
    with subprocess.Popen(command, env=child_environment(), stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True) as process:
        process.stdout.close()
        assert (process.stderr.read().splitlines(), process.wait()) == (video["warnings"], 0)


def test_a_remix_and_an_extension_are_streamed_like_their_source(server):
    source = server.make({**SHORT, "num_frames": 13, "stream": True})["id"]
    server.held.add("prompt")
    derived = [server.client.remix(source, "a star").id, server.client.extend(source, "a star", 1).id]
    assert [server.http.get(f"/v1/videos/{each}").json()["stream"] for each in derived] == [True, True]
    assert "stream" not in server.http.post(f"/v1/videos/{source}/remix", json={"prompt": "a star", "stream": False}).json()


@pytest.mark.slow
def test_a_client_that_does_not_read_holds_up_nothing_and_nothing_is_read_for_it(server, monkeypatch):
    monkeypatch.setattr(artifacts, "CHUNK_BYTES", 2048)
    store, sizes = server.api.storage.artifacts, []
    read_file = store.read

    async def counted(*arguments, **named):
        async for data in read_file(*arguments, **named):
            sizes.append(len(data))
            yield data

    async def stall(video_id):
        pieces = server.api.service.stream(video_id, caller=await server.api.service.authenticate(None, scope="read"))
        first = await anext(pieces)
        server.held.clear()
        await asyncio.to_thread(eventually, lambda: server.api.storage.jobs.get(video_id).status == "completed")
        return sum(sizes), len(first.data) + sum([len(piece.data) async for piece in pieces])

    monkeypatch.setattr(store, "read", counted)
    server.held.add("draft_2")
    first_part(server, video_id := server.ask(LONG))
    while_stalled, whole = asyncio.run(stall(video_id))
    assert while_stalled == 2 * 2048 < whole  # the header for the media type, and the piece that was taken


def test_a_call_over_grpc_brings_a_bounded_number_of_bytes(server, monkeypatch):
    monkeypatch.setattr(grpc, "STREAM_BYTES", 1000)
    chunks = server.grpc._stream("StreamVideo", pb.StreamVideoRequest(id=server.make(SHORT)["id"], offset=10))
    assert [(chunk.offset, len(chunk.data)) for chunk in chunks] == [(10, 1000)]


@pytest.mark.slow
def test_a_video_without_parts_is_streamed_as_its_file(server):
    server.make({**LONG, "stream": False})
    for body in ({**SHORT, "stream": True}, LONG):  # in one chunk; from the cache
        video_id = server.ask(body)
        assert b"".join(server.client.play(video_id)) == server.client.download(video_id).data
    assert "part_1" not in server.runs


@pytest.mark.slow
def test_the_stream_of_a_cancelled_video_is_broken_off(server):
    server.held.add("draft_2")
    first = first_part(server, video_id := server.ask(LONG))
    with server.http.stream("GET", f"/v1/videos/{video_id}/stream") as answer:
        plain, pieces = answer.iter_bytes(), server.client.play(video_id)
        assert read(plain, len(first)) == read(pieces, len(first))
        server.client.cancel(video_id)
        with pytest.raises(httpx2.RemoteProtocolError):
            next(plain)
    with pytest.raises(VideoCancelledError):
        next(pieces)


@pytest.mark.parametrize(
    ("answer", "code"),
    [
        (lambda item: verdict(item, flagged=True), "moderation_blocked"),
        (lambda item: None, "moderation_unavailable"),
        (lambda item: (200, b"{}"), "moderation_unavailable"),
    ],
    ids=["refuses", "is away", "answers nonsense"],
)
@pytest.mark.slow
def test_a_stream_ends_with_its_last_checked_part_when_the_moderator(tmp_path, answer, code):
    with moderations() as moderator, whole_server(tmp_path, moderation=moderator.settings()) as server, ThreadPoolExecutor() as pool:
        server.held.add("draft_2")
        first = first_part(server, video_id := server.ask(LONG))
        over_http, over_grpc = server.client.play(video_id), server.grpc.play(video_id)
        assert read(over_http, len(first)) == read(over_grpc, len(first)) == first and len(moderator.pictures) == 3
        moderator.on_image = answer
        waiting = [pool.submit(next, pieces) for pieces in (over_http, over_grpc)]
        server.held.clear()
        assert isinstance(waiting[0].exception(), VideoFailedError) and code in waiting[1].exception().message
        assert {name for name in server.files(video_id) if "stream" in name} == {"checked-stream/0"} and "part_2" in server.runs
        assert server.http.get(f"/v1/videos/{video_id}/stream").status_code == 409


@pytest.mark.slow
def test_parts_wait_for_a_slow_moderator_and_those_from_before_moderation_are_not_shown(tmp_path):
    with whole_server(tmp_path) as server:
        old = server.make(LONG)["id"]
    with moderations() as moderator, whole_server(tmp_path, moderation=moderator.settings()) as server, ThreadPoolExecutor() as pool:
        assert server.http.get(f"/v1/videos/{old}/stream").status_code == 409
        moderator.on_image = lambda item: moderator.closing.wait() and verdict(item)
        video_id = server.ask({**LONG, "seed": 4})
        pieces = server.client.play(video_id)
        first = pool.submit(next, pieces)
        eventually(lambda: {"check_part_3", "check_video"} <= set(server.runs))
        assert not first.done() and not any("stream" in name for name in server.files(video_id))
        moderator.closing.set()
        assert len(decode_video(first.result() + b"".join(pieces))) == 65
