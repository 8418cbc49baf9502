"""Have the moderator check a running job's previews before a client can see them.

A replica writes each preview to the artifact store. If the preview passes the check, it is copied to a second file,
which the ingress serves. This is used only on servers that moderate images.
"""

import asyncio
from collections.abc import Callable
from contextlib import suppress
from contextvars import Context

from ray.exceptions import RayError
from ray.serve.exceptions import RayServeException
from ray.serve.handle import DeploymentHandle

from aiprod_components.errors import AiprodError
from aiprod_components.values import InputImage
from deployments.jobs.records import Job, Verdict
from deployments.scheduling.job_priority import JobPriority
from deployments.storage.artifacts import ArtifactStore, preview_key
from deployments.storage.threads import in_store_thread


class CheckedPreviews:
    """Checks a job's previews one at a time, and skips previews that arrive during a check.

    `on_shown` is called for each preview that has passed.
    """

    def __init__(
        self, job: Job, priority: JobPriority, artifacts: ArtifactStore, moderator: DeploymentHandle, on_shown: Callable[[], None]
    ) -> None:
        self._job = job
        self._priority = priority
        self._artifacts = artifacts
        self._moderator = moderator
        self._on_shown = on_shown
        self._checking: asyncio.Task[None] | None = None

    def check_latest(self) -> None:
        """Start to check the latest preview, unless a check is running."""
        if self._checking is None or self._checking.done():
            # The task outlives the progress report that starts it, so it must not inherit that report's context variables.
            self._checking = asyncio.create_task(self._check(), context=Context())

    def stop(self) -> None:
        if self._checking is not None:
            self._checking.cancel()

    async def _check(self) -> None:
        """Check the latest preview.

        If the moderator flags the preview, or the check fails, the preview stays hidden but the job goes on.
        Early previews are mostly noise, so their verdict says little about the finished video.
        """
        job = self._job
        with suppress(AiprodError, RayError, RayServeException):
            data = await in_store_thread(self._artifacts.get, preview_key(job.id, job.attempt))
            verdict: Verdict = await self._moderator.check_preview.remote(InputImage(data), self._priority)  # type: ignore[misc]
            if not verdict["flagged"]:
                # Write the checked bytes instead of copying the file: the replica may have written the next preview.
                await in_store_thread(self._artifacts.put, preview_key(job.id, job.attempt, is_checked=True), data)
                self._on_shown()
