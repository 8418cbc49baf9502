"""the notes of a job's step -> the artifact store, where the job's next attempt finds them on any machine"""

from collections.abc import Callable

from aiprod_components.errors import MissingArtifactError
from deployments.storage.artifacts import ArtifactStore


class StepNotes:
    """Implements `Notes`. `is_over` says whether the job has ended. Removed with the job. `open_store` is called when they are needed."""

    def __init__(self, open_store: Callable[[], ArtifactStore], key: str, *, is_over: Callable[[], bool]) -> None:
        self._open_store, self._key, self.is_over = open_store, key, is_over

    def read(self) -> str:
        try:
            return self._open_store().get(self._key).decode()
        except MissingArtifactError:
            return ""

    def write(self, text: str) -> None:
        self._open_store().put(self._key, text.encode())
