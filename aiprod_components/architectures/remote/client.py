"""Call the HTTP API of a remote engine: create a video job, poll it, download its file and delete it.

A remote engine is another video server, such as vLLM-Omni or FastVideo, to which AIPROD forwards a model's requests.
"""

import io
import os
import time
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass
from typing import Any, cast

import httpx2
from PIL import Image

from aiprod_components.architectures.remote.dialect import write_form, write_json
from aiprod_components.architectures.remote.family import RemoteFamily
from aiprod_components.calls import RequestVideo
from aiprod_components.errors import ConfigError, EngineError
from aiprod_components.media.images import as_image, read_image
from aiprod_components.retry_after import is_transient_status, read_retry_after
from aiprod_components.values import InputImage, VideoShape

# Timeouts for connecting, and for waiting on a response.
CONNECT_SECONDS = 5.0
RESPONSE_SECONDS = 60.0
TIMEOUT = httpx2.Timeout(RESPONSE_SECONDS, connect=CONNECT_SECONDS)
BUSY_STATUSES = (429, 503)  # HTTP statuses that mean the server is full or still loading, and has not started a job
DELETE_LATER_STATUS = 409  # the HTTP status with which a server refuses to delete a job for now
AUTH_ERROR_STATUSES = (401, 403)  # HTTP statuses that mean the API key is missing or wrong
FAILED_JOB_STATUSES = ("failed", "cancelled", "canceled", "deleted", "expired")  # job statuses that mean it ended without a video
MAX_QUOTED_CHARACTERS = 500  # characters of the server's error message that we quote
MAX_LISTED_JOBS = 100  # jobs to list at once; FastVideo refuses a higher limit


@dataclass(frozen=True)
class Job:
    """A job on a remote server. `id` is empty until the server has responded to the request that creates the job.

    `earlier_ids` has the ids of the jobs that the server listed before this job was created, joined by commas. It is used only
    for servers that mix up concurrent jobs, to check that this job ran alone (see `overlaps.py`).
    """

    server: str
    id: str = ""
    earlier_ids: str = ""

    def __str__(self) -> str:
        return f"{self.server} {self.id} {self.earlier_ids}".strip()


@dataclass(frozen=True)
class Status:
    """A job's progress as its server reports it. At 100 percent it has ended, with a file or with a `failure`.

    `url` is the file's address, if the server has uploaded it to a bucket.
    """

    percent: int
    is_known: bool = True  # False if the server says that it has no such job (404)
    failure: str | None = None
    url: str | None = None


@dataclass(frozen=True)
class ListedJob:
    """A job in a server's list. Its times are whole seconds of the server's clock."""

    id: str
    has_ended: bool
    created_at: int
    completed_at: int | None


class RetryAfterTimes:
    """Remembers until when each server has asked, by `Retry-After`, not to be called.

    Each HTTP method has its own pause, since a server that accepts no more videos still reports on its running jobs.
    """

    def __init__(self) -> None:
        self._until: dict[tuple[str, str], float] = {}

    def is_paused(self, server: str, method: str) -> bool:
        return time.monotonic() < self._until.get((server, method), 0.0)

    def note(self, server: str, answer: httpx2.Response) -> None:
        if answer.is_error and (seconds := read_retry_after(answer.headers)):
            self._until[server, answer.request.method] = time.monotonic() + seconds


class EngineClient:
    """Knows the routes, the fields and the errors of a family's servers."""

    def __init__(self, family: RemoteFamily) -> None:
        self._family = family
        self._pauses = RetryAfterTimes()
        headers = {"user-agent": "aiprod"}
        if (variable := family.options.key_variable) is not None:
            if not (key := os.environ.get(variable)):
                raise ConfigError(f"${variable} is empty, which should hold {family.name}'s API key; set it where stage engine runs")
            headers["authorization"] = f"Bearer {key}"
        options: dict[str, Any] = {"headers": headers, "timeout": TIMEOUT}
        self._http = httpx2.Client(**options)
        # Use a new connection for each: a pooled one may be closed at this moment, and nobody would know whether the request arrived.
        self._requests = httpx2.Client(**options, limits=httpx2.Limits(max_keepalive_connections=0))

    def is_ready(self, server: str) -> bool:
        if self._pauses.is_paused(server, "POST"):
            return False
        url = f"{server.removesuffix('/v1')}/health"
        answer = self._ask(server, "GET", lambda: self._http.get(url, timeout=CONNECT_SECONDS))
        return answer is not None and answer.is_success

    def create(self, server: str, call: RequestVideo, *, is_free: Callable[[], bool]) -> str | None:
        """Ask for a video, and return its job's id; None: the server takes none now. Raises EngineError.

        `is_free` has the last word, once the request is ready to be sent.
        """
        name = self._family.name
        body = self._body(call)
        if not is_free():
            return None
        try:
            answer = self._requests.post(f"{server}/videos", **body)
        except httpx2.ConnectError, httpx2.ConnectTimeout:
            return None
        except httpx2.RequestError as error:
            raise answer_lost(name) from error
        if answer.status_code in BUSY_STATUSES:
            self._pauses.note(server, answer)
            return None
        self._check(answer)
        if not isinstance(job := _record(answer).get("id"), str) or not job:
            raise EngineError(f"{name}'s server took the request, and answered without an id; see that its url leads to its API")
        return job

    def look(self, server: str, id: str) -> Status | None:
        """Return how far a job is; None: there is no response now. Raises EngineError."""
        if (answer := self._get(server, f"videos/{id}")) is None:
            return None
        record = _record(answer)
        if (status := record.get("status")) in FAILED_JOB_STATUSES:  # vLLM-Omni answers with the status of the error, which may be any
            return Status(100, failure=_quote(record.get("error")) or status)
        if is_transient_status(answer.status_code):
            return None
        if answer.status_code == 404:
            return Status(0, is_known=False)
        self._check(answer)
        if status == "completed":
            return Status(100, url=record.get("url") if self._family.engine.uploads else None)
        return Status(min(int(record.get("progress") or 0), 99))

    def list_newest(self, server: str) -> list[ListedJob] | None:
        """Return the server's newest jobs in the order of their creation; None: there is no response now. Raises EngineError."""
        answer = self._get(server, f"videos?limit={MAX_LISTED_JOBS}")
        if answer is None or is_transient_status(answer.status_code):
            return None
        self._check(answer)
        try:
            jobs = [
                ListedJob(job["id"], job["status"] in ("completed", *FAILED_JOB_STATUSES), int(job["created_at"]), job.get("completed_at"))
                for job in _record(answer)["data"]
            ]
        except (KeyError, TypeError, ValueError) as error:
            raise EngineError(f"{self._family.name}'s server does not list its jobs; see that its url leads to its API") from error
        return sorted(jobs, key=lambda job: job.created_at)  # jobs of one second are listed oldest first, and stay so

    def fetch(self, server: str, id: str) -> bytes | None:
        """Return a finished job's file; None: there is no response now. Raises EngineError."""
        answer = self._get(server, f"videos/{id}/content")
        if answer is None or is_transient_status(answer.status_code):
            return None
        self._check(answer)
        return answer.content

    def fetch_uploaded(self, url: str) -> bytes | None:
        """Return a file from the server's bucket, which gets no key; None: there is no response now. Raises EngineError."""
        answer = self._ask(httpx2.URL(url).host, "GET", lambda: httpx2.get(url, timeout=TIMEOUT))
        if answer is None or is_transient_status(answer.status_code):
            return None
        if not answer.is_success:
            raise EngineError(
                f"{self._family.name}'s server moved the video into a bucket that answers {answer.status_code}; "
                "its operator can let stage engine read that bucket without a key, or run the server without one"
            )
        return answer.content

    def delete(self, server: str, id: str) -> bool:
        """Delete a job, running or not, and return whether it is gone; False: try again later. Raises EngineError."""
        answer = self._ask(server, "DELETE", lambda: self._http.delete(f"{server}/videos/{id}"))
        if answer is None or is_transient_status(answer.status_code) or answer.status_code == DELETE_LATER_STATUS:
            return False
        if answer.status_code != 404:
            self._check(answer)
        return True

    def _get(self, server: str, path: str) -> httpx2.Response | None:
        return self._ask(server, "GET", lambda: self._http.get(f"{server}/{path}"))

    def _ask(self, server: str, method: str, send: Callable[[], httpx2.Response]) -> httpx2.Response | None:
        """Send a request that may be repeated. None: there is no response, or the server has asked for a pause."""
        if self._pauses.is_paused(server, method):
            return None
        try:
            answer = send()
        except httpx2.RequestError:
            return None
        self._pauses.note(server, answer)
        return answer

    def _body(self, call: RequestVideo) -> dict[str, Any]:
        """Return a request's body, as the argument of `post` for its encoding."""
        family = self._family
        png = None if call.picture is None else _as_png(as_image(call.picture), call.video)
        argument, write = ("json", write_json) if family.dialect.body == "json" else ("files", write_form)
        return {argument: write(call, png, model=family.options.model, dialect=family.dialect, engine=family.engine)}

    def _check(self, answer: httpx2.Response) -> None:
        """Raise EngineError for a response other than 2xx."""
        name = self._family.name
        status = answer.status_code
        if status in AUTH_ERROR_STATUSES:
            variable = self._family.options.key_variable
            way_out = "name the environment variable with its key as key_variable" if variable is None else f"correct ${variable}"
            raise EngineError(f"{name}'s server refuses AIPROD's key ({status}); its operator can {way_out}")
        if not answer.is_success:
            raise EngineError(f"{name}'s server: {_quote(_record(answer)) or f'status {status}'}")


def answer_lost(name: str) -> EngineError:
    """Return the error for a request whose response never came."""
    return EngineError(
        f"{name}'s server was asked for this video, and its answer was lost. It may make it, so it is not asked again; "
        "send the request again if you want another"
    )


def _as_png(image: InputImage, video: VideoShape) -> bytes:
    """Crop and resize an image to the video, as for models that are served here, and convert it to a format that all servers read."""
    file = io.BytesIO()
    Image.fromarray(read_image(image, height=video.height, width=video.width)[0, 0]).save(file, "PNG")
    return file.getvalue()


def _record(answer: httpx2.Response) -> dict[str, Any]:
    with suppress(ValueError):
        if isinstance(body := answer.json(), dict):
            return cast(dict[str, Any], body)
    return {"message": answer.text}


def _quote(said: Any) -> str:
    """Return the message in an error of another server, in whichever form: a text, an object, FastAPI's list."""
    if isinstance(said, dict):
        record = cast(dict[str, Any], said)
        inner = next((record[name] for name in ("error", "message", "detail", "msg") if record.get(name)), "")
        place = [str(part) for part in record.get("loc", ()) if part != "body"]
        return f"{'.'.join(place)}: {_quote(inner)}" if place else _quote(inner)
    if isinstance(said, list):
        return "; ".join(_quote(item) for item in cast(list[Any], said))[:MAX_QUOTED_CHARACTERS]
    return "" if said is None else str(said)[:MAX_QUOTED_CHARACTERS]
