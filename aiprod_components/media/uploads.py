"""Validate all uploads of a request.

Uploads are untrusted, so they are decoded in the sandbox, a child process without rights. One such process checks all
uploads of the request, with one task for each upload.
"""

from collections.abc import Mapping
from dataclasses import dataclass
from types import MappingProxyType
from typing import Protocol, runtime_checkable

from aiprod_components.media.audio import audio_from_answer, audio_task
from aiprod_components.media.footage import footage_from_answer, footage_task
from aiprod_components.media.images import image_from_answer, image_task
from aiprod_components.media.sandbox.client import CHECK_LIMITS, Task, read_in_sandbox
from aiprod_components.values import Footage, InputAudio, InputImage


@runtime_checkable
class MakeTask(Protocol):
    """A function that builds the sandbox task which checks one upload."""

    def __call__(self, data: bytes, *, field: str) -> Task: ...


@dataclass(frozen=True)
class Media:
    """A request's validated uploads, by field name."""

    images: dict[str, InputImage]
    footage: dict[str, Footage]  # the uploaded videos
    audio: dict[str, InputAudio]


def check_media(*, images: Mapping[str, bytes], footage: Mapping[str, bytes], audio: Mapping[str, bytes] = MappingProxyType({})) -> Media:
    """Check a request's images, videos (`footage`) and audio. Each argument maps a field's name to the uploaded bytes.

    Uploads with equal bytes are checked only once.
    Raises InvalidMediaError if an upload is refused, or if the images together are too large.
    """
    image_tasks = _tasks(images, image_task)
    video_tasks = _tasks(footage, footage_task)
    audio_tasks = _tasks(audio, audio_task)
    if not image_tasks and not video_tasks and not audio_tasks:
        return Media({}, {}, {})
    with read_in_sandbox([*image_tasks.values(), *video_tasks.values(), *audio_tasks.values()], limits=CHECK_LIMITS) as answers:
        # `answers` is the stream of the sandbox's replies. They must be read in the order of the tasks.
        checked_images = {data: image_from_answer(task, answers) for data, task in image_tasks.items()}
        checked_videos = {data: footage_from_answer(task, answers) for data, task in video_tasks.items()}
        checked_audio = {data: audio_from_answer(task, answers) for data, task in audio_tasks.items()}
    return Media(
        {field: checked_images[data] for field, data in images.items()},
        {field: checked_videos[data] for field, data in footage.items()},
        {field: checked_audio[data] for field, data in audio.items()},
    )


def _tasks(sent: Mapping[str, bytes], make: MakeTask) -> dict[bytes, Task]:
    """Return one task for each distinct content, named after the first field that has it."""
    tasks: dict[bytes, Task] = {}
    for field, data in sent.items():
        tasks.setdefault(data, make(data, field=field))
    return tasks
