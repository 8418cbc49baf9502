"""Uploads are decoded in a child process without rights, which ends with the request and whose answers are verified."""

import io
import os
import signal
import subprocess
import sys
import threading
import time
from collections.abc import Iterator
from functools import cache
from pathlib import Path
from typing import Any

import av
import pytest
import torch
from PIL import Image

from aiprod_components.errors import DecoderError, InvalidMediaError, UnavailableError
from aiprod_components.media.footage import check_footage, footage_from_answer, footage_task, read_footage
from aiprod_components.media.images import UNREADABLE_HINT, check_image, image_task, read_image
from aiprod_components.media.readers.image_decoder import FORMATS, load_heic
from aiprod_components.media.sandbox import client
from aiprod_components.media.sandbox.client import CHECK_LIMITS, Answers, Limits, Task, read_in_sandbox
from aiprod_components.media.sandbox.messages import MAX_HEADER, send
from aiprod_components.media.uploads import check_media
from aiprod_components.values import Footage, FootageShape, InputImage
from tests.support.bodies import footage, picture
from tests.support.components.media.audio import AUDIO_FILES, audio_file, tone
from tests.support.components.media.children import children
from tests.support.components.media.clips import CODECS, as_file, encoded, gray, with_sound


@pytest.fixture(autouse=True)
def others() -> Iterator[set[int]]:
    """Child processes of other tests. After each test, its own children must be gone and reaped."""
    before = children()
    yield before
    assert children() <= before


@cache
def large() -> bytes:
    """A picture that takes half a second and 300 MB to decode."""
    return as_file(Image.new("RGBA", (7680, 4320), (1, 2, 3, 4)), compress_level=1)


def test_one_child_reads_all_media_of_a_request(monkeypatch: pytest.MonkeyPatch):
    started: list[int] = []

    monkeypatch.setattr(client, "await_ready", lambda process, ready=client.await_ready: (started.append(process.pid), ready(process)))
    still, moving = picture(), footage()
    media = check_media(images={"a": still, "b": still}, footage={"c": moving})
    assert media.images == {"a": InputImage(still), "b": InputImage(still)} and media.footage["c"].shape == FootageShape(
        64, 64, 9 / 16, 16.0
    )
    assert len(started) == 1
    assert check_media(images={}, footage={}).images == {} and len(started) == 1  # none without media


def test_the_sandbox_reads_every_format(tmp_path: Path):
    """What a library imports late, or asks of the system, would fail there."""
    film = with_sound(tmp_path, container="mkv")
    track_type, codec = film.index(b"\x83\x81\x02"), film.index(b"A_AAC")  # EBML: TrackType of sound
    titled = film[:codec] + b"S_XYZ" + film[codec + 5 :]
    titled = titled[:track_type] + b"\x83\x81\x11" + titled[track_type + 3 :]  # of subtitles
    films = {"mp4 with sound": with_sound(tmp_path, container="mp4"), "mkv with sound": film, "mkv with subtitles": titled}
    load_heic()
    media = check_media(
        images={kind: as_file(Image.new("RGB", (8, 8)), kind) for kind in FORMATS},
        footage=films | {container: encoded(gray([40, 50, 60]), tmp_path, container=container) for container in CODECS},
        audio={f"{codec} in {container}": audio_file(tone(), container=container, codec=codec) for container, codec, _ in AUDIO_FILES},
    )
    assert {(film.shape.width, film.shape.height) for film in media.footage.values() if film.shape} == {(64, 48)}
    assert all(audio.seconds == pytest.approx(1, abs=0.1) for audio in media.audio.values())


def test_the_child_has_no_environment_no_open_files_and_no_torch(monkeypatch: pytest.MonkeyPatch, tmp_path: Path):
    monkeypatch.setenv("AIPROD_SECRET", "swordfish")
    with (tmp_path / "open").open("w") as file:
        os.set_inheritable(file.fileno(), True)
        with client.start_child(CHECK_LIMITS) as process:
            client.await_ready(process)
            at = Path(f"/proc/{process.pid}")
            environment = (at / "environ").read_bytes()
            links = {number.name: str(number.readlink()) for number in (at / "fd").iterdir()}
            status = dict(line.split(":\t", 1) for line in (at / "status").read_text().splitlines() if ":\t" in line)
            mapped = (at / "maps").read_text()
    assert environment.split(b"\0")[:-1] == [f"{name}={value}".encode() for name, value in client.ENVIRONMENT.items()]
    assert all(link.startswith("pipe:") for link in links.values()) and set(links) <= {"0", "1", "2"}
    assert (status["NoNewPrivs"], status["Seccomp"], status["Threads"]) == ("1", "2", "1")
    assert "torch" not in mapped and "libav" in mapped


def test_this_process_decodes_nothing_itself(monkeypatch: pytest.MonkeyPatch):
    still, moving = picture(), footage()
    for module, name in ((av, "open"), (Image, "open"), (Image, "frombytes"), (Image, "frombuffer")):
        monkeypatch.delattr(module, name)
    media = check_media(images={"a": still}, footage={"b": moving})
    assert read_image(media.images["a"], height=8, width=8).shape == (1, 1, 8, 8, 3)
    assert read_footage(media.footage["b"], num_frames=9, height=8, width=8, frame_rate=16.0).shape == (1, 9, 8, 8, 3)


def test_footage_that_was_checked_is_not_checked_again(monkeypatch: pytest.MonkeyPatch):
    checked = check_footage(footage(), field="a")
    assert (
        checked == Footage(checked.data) and hash(checked) == hash(Footage(checked.data)) and checked.digest == Footage(checked.data).digest
    )
    asked: list[str] = []
    monkeypatch.setattr(
        client, "send_tasks", lambda process, tasks, give=client.send_tasks: (asked.extend(t.kind for t in tasks), give(process, tasks))
    )
    read_footage(checked, num_frames=9, height=8, width=8, frame_rate=16.0)
    assert asked == ["read_footage"]


def read_all(tasks: list[Task], answers: Answers) -> None:
    for task in tasks:
        answers.header(task)
        answers.fill(task, memoryview(bytearray(8 * 8 * 3)))


@pytest.mark.parametrize(
    ("limits", "says"),
    [
        (Limits(1, 60.0), r"d[0-9] .* 1 s of CPU time"),
        (Limits(60, 0.05), "d0 takes longer than 0.05 s"),
        (Limits(60, 60.0, 300 << 20), r"d0 .*300 MiB of memory"),
    ],
    ids=["cpu time", "wall time", "memory"],
)
def test_the_error_at_a_limit_names_field_limit_and_advice(limits: Limits, says: str):
    data = large()
    tasks = [Task("read_image", f"d{index}", data, UNREADABLE_HINT, {"height": 8, "width": 8}) for index in range(9)]
    with (
        pytest.raises(InvalidMediaError, match=rf"^{says}.*; {UNREADABLE_HINT}$") as caught,
        read_in_sandbox(tasks, limits=limits) as answers,
    ):
        read_all(tasks, answers)
    assert caught.value.message.startswith(f"{caught.value.field} ")


@pytest.mark.parametrize("number", [signal.SIGSEGV, signal.SIGABRT])
def test_a_working_decoder_that_crashes_means_a_damaged_file(number: signal.Signals, others: set[int]):
    task = image_task(large(), field="input_reference")
    with read_in_sandbox([task], limits=CHECK_LIMITS) as answers:
        (child,) = children() - others
        os.kill(child, number)
        with pytest.raises(InvalidMediaError, match=rf"could not be decoded \({number.name}\)") as caught:
            answers.header(task)
    assert caught.value.field == "input_reference"


@pytest.mark.parametrize("number", [signal.SIGKILL, signal.SIGTERM])
def test_a_child_that_is_killed_is_a_reason_to_try_again(number: signal.Signals, others: set[int]):
    task = image_task(large(), field="input_reference")
    with read_in_sandbox([task], limits=CHECK_LIMITS) as answers:
        (child,) = children() - others
        os.kill(child, number)
        with pytest.raises(UnavailableError, match=number.name):
            answers.header(task)


LIES: dict[str, bytes] = {
    "nothing": b"",
    "half a length": b"\0\0",
    "more than a header may be": (MAX_HEADER + 1).to_bytes(4) + b"{}",
    "half a header": (100).to_bytes(4) + b"{",
    "a list": (2).to_bytes(4) + b"[]",
    "brackets without end": MAX_HEADER.to_bytes(4) + b"[" * MAX_HEADER,
    "a number of many digits": (9011).to_bytes(4) + b'{"width": ' + b"9" * 9000 + b"}",
    "a pickle": (10).to_bytes(4) + b"\x80\x04\x95\x00\x00\x00\x00\x00\x00\x00",
}
SHAPES: dict[str, dict[str, Any]] = {
    "no shape": {},
    "a shape of words": {"width": "8", "height": 8, "seconds": 1.0, "frame_rate": 8.0},
    "a shape without area": {"width": 0, "height": 8, "seconds": 1.0, "frame_rate": 8.0},
    "a shape without end": {"width": 8, "height": 8, "seconds": float("inf"), "frame_rate": 8.0},
    "a shape of no number": {"width": 8, "height": 8, "seconds": 1.0, "frame_rate": float("nan")},
}


def as_message(header: dict[str, Any]) -> bytes:
    file = io.BytesIO()
    send(file, header)
    return file.getvalue()


@pytest.mark.parametrize("lie", [*LIES.values(), *map(as_message, SHAPES.values())], ids=[*LIES, *SHAPES])
def test_impossible_answers_of_a_hijacked_child_are_refused(lie: bytes):
    """Another process takes the child's place and sends these bytes."""
    script = "import sys; sys.stdout.buffer.write(bytes.fromhex(sys.stdin.read()))"
    with subprocess.Popen([sys.executable, "-I", "-S", "-c", script], stdin=subprocess.PIPE, stdout=subprocess.PIPE) as process:
        assert process.stdin is not None
        process.stdin.write(lie.hex().encode())
        process.stdin.close()
        task = footage_task(b"", field="reference_video")
        with pytest.raises((DecoderError, InvalidMediaError), match="reference_video"):
            footage_from_answer(task, Answers(process, CHECK_LIMITS, late=threading.Event()))


def test_a_sandbox_that_cannot_start_is_not_blamed_on_the_file(monkeypatch: pytest.MonkeyPatch):
    monkeypatch.setattr(client, "CHILD_PROGRAM", "import there_is_no_such_library")
    with pytest.raises(UnavailableError, match=r"not be started.*'there_is_no_such_library'"):
        check_image(picture(), field="a")
    monkeypatch.setattr(client, "CHILD_PROGRAM", "import time; time.sleep(60)")
    monkeypatch.setattr(client, "START_SECONDS", 0.5)
    with pytest.raises(UnavailableError, match=r"not ready after 0\.5 s"):
        check_image(picture(), field="a")
    monkeypatch.setattr(sys, "executable", "/there/is/no/python")
    with pytest.raises(UnavailableError, match="No such file"):
        check_image(picture(), field="a")


class CancelledByTestError(Exception):
    pass


def test_cancelled_work_ends_the_child_at_once():
    seen = 0

    def watch() -> None:
        nonlocal seen
        seen += 1
        if seen == 3:
            raise CancelledByTestError

    with pytest.raises(CancelledByTestError):
        read_footage(Footage(footage()), num_frames=9, height=64, width=64, frame_rate=16.0, watch=watch)
    assert seen == 3
    with pytest.raises(KeyboardInterrupt), read_in_sandbox([image_task(large(), field="a")], limits=CHECK_LIMITS):
        raise KeyboardInterrupt


def test_after_a_refusal_the_remaining_uploads_are_not_read():
    started = time.monotonic()
    with pytest.raises(InvalidMediaError, match="a is not an image"):
        check_media(images={"a": b"text", "b": large()}, footage={"c": bytes(20_000_000)})
    assert time.monotonic() - started < 30


def test_the_number_of_children_at_a_time_is_limited(monkeypatch: pytest.MonkeyPatch, others: set[int]):
    seats = threading.BoundedSemaphore(1)
    monkeypatch.setattr(client, "CHILD_SLOTS", seats)
    done: list[InputImage] = []
    waiting = threading.Thread(target=lambda: done.append(check_image(picture(), field="a")))
    with seats:
        waiting.start()
        waiting.join(0.5)
        assert waiting.is_alive() and children() <= others
    waiting.join(60)
    assert done == [InputImage(picture())]


def test_a_child_ends_with_its_parent():
    script = """
import sys, time
from aiprod_components.media.sandbox import client as sandbox
with sandbox.start_child(sandbox.CHECK_LIMITS) as process:
    sandbox.await_ready(process)
    print(process.pid, flush=True)
    time.sleep(60)
"""
    with subprocess.Popen([sys.executable, "-c", script], stdout=subprocess.PIPE, cwd=Path(__file__).parents[4]) as parent:
        assert parent.stdout is not None
        child = int(parent.stdout.readline())
        assert Path(f"/proc/{child}").exists()
        parent.kill()
    deadline = time.monotonic() + 30
    while Path(f"/proc/{child}/maps").exists() and "State:\tZ" not in Path(f"/proc/{child}/status").read_text():
        assert time.monotonic() < deadline
        time.sleep(0.05)


def test_a_lossless_image_comes_back_unchanged():
    pixels = torch.randint(0, 256, (24, 40, 3), dtype=torch.uint8)
    picture = check_image(as_file(Image.fromarray(pixels.numpy())), field="a")
    assert (read_image(picture, height=24, width=40)[0, 0] == pixels.numpy()).all()
