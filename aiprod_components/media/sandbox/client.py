"""Decode uploads in an unprivileged child process, because hostile files attack decoders.

Each request with media gets one child, which reads all of its files and then exits. The child inherits no environment
variables, and no open files except its pipes and the files to read; `confinement.py` limits what it can do. The parent limits
the child's wall-clock time, always kills and reaps it afterwards (even if the caller raises), and accepts only data whose
size it knows in advance.

A failure to decode may be the server's fault, such as a broken library. So the decoding is then repeated on a file that is
known to be intact, which is called a "trial". The upload is blamed only if the trial succeeds.
"""

import io
import json
import re
import signal
import subprocess
import sys
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from dataclasses import dataclass, replace
from pathlib import Path
from threading import BoundedSemaphore, Event, Timer
from typing import Any, cast

from aiprod_components.devices.cores import usable_cores
from aiprod_components.errors import DecoderError, DecoderKilledError, InvalidMediaError, UnavailableError
from aiprod_components.media.sandbox.messages import MAX_ERROR, receive, send

MEMORY_BYTES = 2 << 30  # the child's max address space; an 8K video takes more than half of it
START_SECONDS = 60.0  # timeout for the child's start, which takes a tenth of a second unless the machine is busy
END_SECONDS = 5.0  # timeout for the child to exit after it has closed its pipe
# At most this many children at a time, since each may use a whole processor. Further requests wait.
CHILD_SLOTS = BoundedSemaphore(usable_cores())
# The kinds of task (`Task.kind`) that read an image. All other kinds read video or audio.
IMAGE_TASKS = ("check_image", "read_image", "read_whole_image", "read_mask", "scan_image")
# Matches the start of a HEIC image: a 4-byte length, "ftyp", and a format code such as "heic" or the generic "mif1".
HEIC_START = re.compile(rb".{4}ftyp(?:he[iv][cxms]|mif1|msf1)", re.DOTALL)
# The files that trials read.
INTACT_IMAGE = Path(__file__).with_name("intact.png")
INTACT_VIDEO = Path(__file__).with_name("intact.mp4")  # has H.264 video and AAC audio, so it serves trials of audio too
# Signals that mean that a decoder crashed on its input. Any other signal was sent from outside.
CRASH_SIGNALS = (signal.SIGSEGV, signal.SIGBUS, signal.SIGFPE, signal.SIGABRT, signal.SIGILL, signal.SIGTRAP)
RETRY_HINT = "repeat the command or request"  # the hint in errors for which the file is not at fault
# The child's program, for `python -c`. Its argument is JSON: the parent's `sys.path`, and the arguments of `serve`.
CHILD_PROGRAM = """
import json, sys
sys.path[:], limits = json.loads(sys.argv[1])
from aiprod_components.media.sandbox.child import serve
serve(**limits)
"""
# The child's whole environment.
ENVIRONMENT = {
    "LC_ALL": "C.UTF-8",
    "MALLOC_ARENA_MAX": "1",  # each further arena of glibc's malloc would reserve address space, which is limited
    # Make malloc keep freed memory, so that each frame reuses the pages of the previous frame. Fresh pages are slow.
    "MALLOC_MMAP_THRESHOLD_": str(32 << 20),
    "MALLOC_TRIM_THRESHOLD_": str(128 << 20),
}


@dataclass(frozen=True)
class Limits:
    """Limits what one child may use for all its tasks together. The size of the uploads is added to `memory_bytes`."""

    cpu_seconds: int
    wall_seconds: float
    memory_bytes: int = MEMORY_BYTES


# Several times what the largest allowed media need: checking two 8K images and a video, and reading an 8K video.
CHECK_LIMITS = Limits(cpu_seconds=15, wall_seconds=60.0)
READ_LIMITS = Limits(cpu_seconds=300, wall_seconds=600.0)


@dataclass(frozen=True)
class Task:
    """One file for the child to read.

    `kind` names a method of `video_tasks.Readers`, and `arguments` are passed to it. `field` names the file in
    errors, and `remedy` is their hint if the child dies. A file that is too large to send as `data` is opened
    instead, and its descriptor is among the arguments. For a trial, the child sends only the reader's last answer.
    """

    kind: str
    field: str
    data: bytes
    remedy: str
    arguments: Mapping[str, Any]
    is_trial: bool = False


class Answers:
    """The child's answers to its tasks, in order.

    `has_refused` is true if the last answer was the child's refusal of a file. The child then goes on with the next task.
    """

    def __init__(self, process: subprocess.Popen[bytes], limits: Limits, *, late: Event) -> None:
        self._process = process
        self._limits = limits
        self._late = late
        self._pipe = cast(io.BufferedReader, process.stdout)
        self._working_readers = set[str]()
        self.has_refused = False

    def header(self, task: Task) -> dict[str, Any]:
        """Return the next answer's header.

        Raises InvalidMediaError: the child's own refusal, or the limit that ended the child. Raises DecoderError or DecoderKilledError
        where the file is not at fault.
        """
        self.has_refused = False
        try:
            header = receive(self._pipe)
        except ValueError:
            header = None
        if header is None:
            raise self._ended(task)
        if header.get("out_of_memory"):
            what = f"needs more than {self._limits.memory_bytes >> 20} MiB of memory to read"
            self._acquit_reader(task, what)
            raise _refusal(task, what)
        if (crash := header.get("crash")) is not None:
            raise _broken(task, str(crash)[:MAX_ERROR])
        if header.get("error") is not None:
            error = _error_in(header, field=task.field)
            if header.get("is_undecodable"):
                self._acquit_reader(task, error.message)
            self.has_refused = True
            raise error
        return header

    def fill(self, task: Task, buffer: memoryview) -> None:
        """Read the payload after a header into the whole buffer."""
        filled = 0
        while filled < len(buffer):
            if not (count := self._pipe.readinto(buffer[filled:])):
                raise self._ended(task)
            filled += count

    def _acquit_reader(self, task: Task, failure: str) -> None:
        """Raise DecoderError unless the reader that has failed on a file can read an intact one."""
        if task.is_trial:
            raise _broken(task, failure)
        if task.kind not in self._working_readers:
            try_reader(task.kind, task.arguments)
            self._working_readers.add(task.kind)

    def _ended(self, task: Task) -> InvalidMediaError | DecoderError | DecoderKilledError:
        """Return an error that says why the child stopped."""
        with suppress(subprocess.TimeoutExpired):
            self._process.wait(END_SECONDS)
        if self._late.is_set():
            return _refusal(task, f"takes longer than {self._limits.wall_seconds:g} s to read")
        code = self._process.returncode
        if code == -signal.SIGXCPU:
            return _refusal(task, f"takes more than {self._limits.cpu_seconds} s of CPU time to read")
        if code is None or code >= 0:
            return _broken(task, f"its process gave no answer, exit status {code}")
        name = signal.Signals(-code).name
        if -code not in CRASH_SIGNALS:
            return DecoderKilledError(f"the process that read {task.field} was killed ({name}), perhaps for lack of RAM; {RETRY_HINT}")
        self._acquit_reader(task, name)
        return unreadable_file_error(task, name)


@contextmanager
def read_in_sandbox(tasks: Sequence[Task], *, limits: Limits, descriptors: Sequence[int] = ()) -> Iterator[Answers]:
    """Start a child, which inherits the open files `descriptors`, and send it all tasks. Raises UnavailableError when it cannot start."""
    with CHILD_SLOTS, _converse(tasks, limits=limits, descriptors=descriptors) as answers:
        yield answers


def try_reader(kind: str, arguments: Mapping[str, Any]) -> None:
    """Let a reader read an intact file in a child of its own. Raises DecoderError if it fails.

    It takes no slot, since its caller may hold the last.
    """
    path = INTACT_IMAGE if kind in IMAGE_TASKS else INTACT_VIDEO
    with path.open("rb") as file:
        own = {"descriptor": file.fileno(), "start": 0}
        trial = Task(kind, path.name, path.read_bytes(), "", {name: own.get(name, value) for name, value in arguments.items()}, True)
        # Other refusals say only that the file does not suit the arguments.
        with _converse([trial], limits=CHECK_LIMITS, descriptors=[file.fileno()]) as answers, suppress(InvalidMediaError):
            answers.header(trial)


@contextmanager
def _converse(tasks: Sequence[Task], *, limits: Limits, descriptors: Sequence[int]) -> Iterator[Answers]:
    only_images = all(task.kind in IMAGE_TASKS for task in tasks)
    has_heic = any(task.kind in IMAGE_TASKS and HEIC_START.match(task.data) for task in tasks)
    with_files = replace(limits, memory_bytes=limits.memory_bytes + sum(len(task.data) for task in tasks))
    with start_child(with_files, only_images=only_images, has_heic=has_heic, descriptors=descriptors) as process:
        with _kill_after(process, START_SECONDS):
            await_ready(process)
        with _kill_after(process, limits.wall_seconds) as late:
            send_tasks(process, tasks)
            yield Answers(process, limits, late=late)


@contextmanager
def start_child(
    limits: Limits, *, only_images: bool = False, has_heic: bool = False, descriptors: Sequence[int] = ()
) -> Iterator[subprocess.Popen[bytes]]:
    """Start a child process that inherits no environment, and no open files but `descriptors`; kill and reap it at the end.

    One for `only_images` starts in half the time. Only one that `has_heic` may start threads.
    """
    arguments = {
        "cpu_seconds": limits.cpu_seconds,
        "memory_bytes": limits.memory_bytes,
        "only_images": only_images,
        "has_heic": has_heic,
    }
    command = [sys.executable, "-I", "-S", "-c", CHILD_PROGRAM, json.dumps([import_path(), arguments])]
    pipe = subprocess.PIPE
    try:
        process = subprocess.Popen(command, stdin=pipe, stdout=pipe, stderr=pipe, env=ENVIRONMENT, cwd="/", pass_fds=descriptors)
    except OSError as error:
        raise _unavailable(str(error)) from error
    try:
        yield process
    finally:
        process.kill()
        for end in (process.stdin, process.stdout, process.stderr):
            with suppress(BrokenPipeError):  # the child had not read all of its input
                cast(io.BufferedIOBase, end).close()
        process.wait()


def import_path() -> list[str]:
    """Return the module search path of this process; an editable installation may not be on `sys.path` itself."""
    here = Path(__file__).parents[3]
    return [str(here), *(str(Path(entry).resolve()) for entry in sys.path)]


@contextmanager
def _kill_after(process: subprocess.Popen[bytes], seconds: float) -> Iterator[Event]:
    """Kill the process after `seconds`, unless the block ends first. Yields an event that is set when that happened."""
    late = Event()

    def end() -> None:
        late.set()
        process.kill()

    timer = Timer(seconds, end)
    timer.daemon = True
    timer.start()
    try:
        yield late
    finally:
        timer.cancel()


def await_ready(process: subprocess.Popen[bytes]) -> None:
    """Wait until the child is confined. It has seen no upload by then, so a failure here is not the file's fault."""
    try:
        ready = receive(cast(io.BufferedReader, process.stdout))
    except ValueError:
        ready = None
    if ready is None:
        process.kill()
        output = cast(io.BufferedReader, process.stderr).read().decode(errors="replace").strip().splitlines()
        raise _unavailable(output[-1] if output else f"not ready after {START_SECONDS:g} s")


def _unavailable(reason: str) -> UnavailableError:
    return UnavailableError(f"the sandbox that reads uploads could not be started: {reason}")


def send_tasks(process: subprocess.Popen[bytes], tasks: Sequence[Task]) -> None:
    """Send all tasks at once. The child answers only when it has them all, so neither side blocks on a full pipe."""
    source = cast(io.BufferedWriter, process.stdin)
    with suppress(BrokenPipeError):  # if the child died, reading its answer will say why
        for task in tasks:
            header = {"kind": task.kind, "field": task.field, "arguments": dict(task.arguments), "bytes": len(task.data)}
            send(source, header | {"is_trial": task.is_trial}, task.data)
        source.close()


def unreadable_file_error(task: Task, how: str) -> InvalidMediaError:
    """Return an error for a file that crashed a working decoder, or gave impossible values."""
    return _refusal(task, f"is damaged and could not be decoded ({how})")


def _broken(task: Task, how: str) -> DecoderError:
    what = "its own intact test file" if task.is_trial else task.field
    problem = f"AIPROD's decoder failed on {what} ({how})"
    return DecoderError(problem, hint="this is an error of AIPROD or of a library, not of your file: run `aiprod doctor`, and report it")


def _error_in(header: Mapping[str, Any], *, field: str) -> InvalidMediaError:
    """Rebuild the error that the child reports. Its texts are bounded, since a file may have taken the child over."""
    problem, predicate, hint = (str(header.get(name) or "")[:MAX_ERROR] for name in ("error", "predicate", "hint"))
    error = InvalidMediaError(problem, field=field, hint=hint or None)
    error.predicate = predicate or problem
    return error


def _refusal(task: Task, what: str) -> InvalidMediaError:
    return InvalidMediaError.about(task.field, what, hint=task.remedy)
