"""Store a step's notes, such as the id of a remote request, in the artifact store for the job's next attempt on any machine."""

from collections.abc import Callable

from aiprod_components.errors import MissingArtifactError
from deployments.storage.artifacts import ArtifactStore


class StepNotes:
    """Implements `Notes`, which are removed with the job. `is_over` says whether the job has ended. `open_store` is called lazily."""

    def __init__(self, open_store: Callable[[], ArtifactStore], key: str, *, is_over: Callable[[], bool]) -> None:
        self._open_store, self._key, self.is_over = open_store, key, is_over

    def read(self) -> str:
        try:
            return self._open_store().get(self._key).decode()
        except MissingArtifactError:
            return ""

    def write(self, text: str) -> None:
        self._open_store().put(self._key, text.encode())
