"""Validate all uploads of a request in a single sandbox process."""

from collections.abc import Mapping
from dataclasses import dataclass
from types import MappingProxyType
from typing import Protocol, runtime_checkable

from aiprod_components.media.audio import audio_from_answer, audio_task
from aiprod_components.media.footage import footage_from_answer, footage_task
from aiprod_components.media.images import image_from_answer, image_task
from aiprod_components.media.sandbox.client import CHECKING, Task, read_in_sandbox
from aiprod_components.values import Footage, InputAudio, InputImage


@runtime_checkable
class MakeTask(Protocol):
    def __call__(self, data: bytes, *, field: str) -> Task: ...


@dataclass(frozen=True)
class Media:
    """A request's validated uploads, by field name."""

    pictures: dict[str, InputImage]
    footage: dict[str, Footage]
    sounds: dict[str, InputAudio]


def check_media(
    *, pictures: Mapping[str, bytes], footage: Mapping[str, bytes], sounds: Mapping[str, bytes] = MappingProxyType({})
) -> Media:
    """Check all uploads, equal ones once. Raises InvalidMediaError when one is refused, or all together are too large."""
    still, moving, heard = _tasks(pictures, image_task), _tasks(footage, footage_task), _tasks(sounds, audio_task)
    if not still and not moving and not heard:
        return Media({}, {}, {})
    with read_in_sandbox([*still.values(), *moving.values(), *heard.values()], limits=CHECKING) as answers:
        seen = {data: image_from_answer(task, answers) for data, task in still.items()}
        watched = {data: footage_from_answer(task, answers) for data, task in moving.items()}
        listened = {data: audio_from_answer(task, answers) for data, task in heard.items()}
    return Media(
        {field: seen[data] for field, data in pictures.items()},
        {field: watched[data] for field, data in footage.items()},
        {field: listened[data] for field, data in sounds.items()},
    )


def _tasks(sent: Mapping[str, bytes], make: MakeTask) -> dict[bytes, Task]:
    """Return one task for each distinct content, named after the first field that has it."""
    tasks: dict[bytes, Task] = {}
    for field, data in sent.items():
        tasks.setdefault(data, make(data, field=field))
    return tasks
