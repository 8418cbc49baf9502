"""Send files to the sandbox, and return its refusals; None where it accepts the file."""

import re
from collections.abc import Iterable, Sequence
from itertools import starmap

from aiprod_components.errors import InvalidMediaError
from aiprod_components.media.sandbox.client import Answers, Limits, Task, read_in_sandbox

# A quiet machine needs less than a second; the rest is for cold caches and other load.
BOUNDS = Limits(cpu_seconds=3, wall_seconds=60.0)
CRASH_OR_LIMIT = re.compile(r"could not be decoded \(|(takes|needs) (more|longer) than")
AS_IMAGE, AS_FOOTAGE = "check_image", "check_footage"
READ: dict[str, tuple[str, dict[str, object]]] = {
    AS_IMAGE: ("read_image", {"height": 16, "width": 16}),
    AS_FOOTAGE: ("read_footage", {"num_frames": 3, "height": 16, "width": 16, "period": "1/24"}),
}


def verdict(kind: str, data: bytes) -> str | None:
    """Check one file in a child of its own."""
    return verdicts(kind, [data])[0]


def verdicts(kind: str, files: Sequence[bytes], *, limits: Limits = BOUNDS) -> list[str | None]:
    """Check all files in one child. Raises AssertionError when a file crashes the child, since that is a bug."""
    tasks = [Task(kind, f"file_{index}", data, "", {}) for index, data in enumerate(files)]
    with read_in_sandbox(tasks, limits=limits) as answers:
        return [_said(task, answers) for task in tasks]


def _said(task: Task, answers: Answers) -> str | None:
    try:
        answers.header(task)
    except InvalidMediaError as error:
        return _reason(task, error)
    return None


def _reason(task: Task, error: InvalidMediaError) -> str:
    """Return the refusal without the field; it must be the reader's own, not that of a crash or a limit."""
    assert error.field == task.field and error.message.startswith(task.field)
    assert not CRASH_OR_LIMIT.search(error.message)
    return error.message.removeprefix(task.field)


def read(kind: str, files: Iterable[bytes], *, limits: Limits) -> int:
    """Decode the files in one child, and return how many could be decoded."""
    name, arguments = READ[kind]
    tasks = [Task(name, f"file_{index}", data, "", arguments) for index, data in enumerate(files)]
    with read_in_sandbox(tasks, limits=limits) as answers:
        return sum(starmap(_is_read, ((task, answers) for task in tasks)))


def _is_read(task: Task, answers: Answers) -> bool:
    pixels, left = memoryview(bytearray(16 * 16 * 3)), 3
    while left:
        try:
            header = answers.header(task)
        except InvalidMediaError as error:
            return not _reason(task, error)
        answers.fill(task, pixels)
        left -= header.get("times", left)
    return True
