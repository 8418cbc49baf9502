"""Score a text or an image for moderation.

The scores come either from a classifier in this process, or from a server that implements OpenAI's moderations API.
"""

import asyncio
import base64
import io
import math
import os
import time
from collections.abc import Mapping
from concurrent.futures import ThreadPoolExecutor
from typing import Annotated, Any, Protocol

import httpx2
from PIL import Image
from pydantic import BaseModel, Field, ValidationError

from aiprod_components.errors import ConfigError, ModeratorBusyError, ModeratorError
from aiprod_components.files.written_values import meant_or_all
from aiprod_components.hub.repositories import fetch_folder
from aiprod_components.retry_after import read_retry_after
from deployments.config.moderation import ScorerArgs
from deployments.telemetry.logs import logger

log = logger(__name__)

Item = str | Image.Image

# A classifier counts as hung when it takes this many times as long as the setting `timeout_s`.
# The factor is large because the classifier may share its cores or its GPU with stages.
HUNG_TIMEOUT_FACTOR = 10
# OpenAI's error code for an account without credit. It comes with HTTP status 429, but waiting does not help.
NO_CREDIT = b"insufficient_quota"


class Scores(BaseModel, strict=True):
    """Holds one result of OpenAI's moderations API: only the fields that we read."""

    flagged: bool
    categories: dict[str, bool | None]
    category_scores: dict[str, Annotated[float, Field(ge=0, le=1)] | None]
    category_applied_input_types: dict[str, list[str]] | None = None


class _ModerationResponse(BaseModel):
    """The response of the moderations API to one input."""

    results: list[Scores] = Field(min_length=1, max_length=1)


class Scorer(Protocol):
    """Scores texts or images, up to `max_concurrency` at a time."""

    max_concurrency: int

    def check_health(self) -> None:
        """Raise ModeratorError if the scorer is stuck, so that the process must be replaced."""
        ...

    async def score(self, item: Item) -> Scores:
        """Return the item's scores, and whether it is flagged. Raises ModeratorError if there are no trustworthy scores."""
        ...


def make_scorer(args: ScorerArgs, kind: str) -> Scorer:
    """Make the scorer for one `kind` of item: "text" or "pictures". Raises ConfigError or CheckpointError."""
    return ClassifierScorer(args, kind) if args.url is None else ServerScorer(args, kind)


class ClassifierScorer:
    """Scores one item at a time, on the GPU if Ray has granted one."""

    max_concurrency = 1

    def __init__(self, args: ScorerArgs, kind: str) -> None:
        from aiprod_components.models.classifier import Classifier  # loads torch
        from deployments.replica.gpu.device import granted_device

        option = f"moderation.{kind}"
        self._model = Classifier(fetch_folder(args.model or ""), reads_text=kind == "text", option=option, device=granted_device())
        if unknown := sorted(args.refuse.keys() - set(self._model.labels)):
            known = meant_or_all(unknown[0], self._model.labels, others="the labels are")
            raise ConfigError(f"{option}.refuse names {unknown[0]!r}, which is no label of {args.model}; {known[:500]}")
        self._args = args
        self._option = option
        self._thread = ThreadPoolExecutor(1, "classifier")
        self._busy_since = math.inf

    def check_health(self) -> None:
        seconds = time.monotonic() - self._busy_since
        if seconds >= HUNG_TIMEOUT_FACTOR * self._args.timeout_s:
            raise ModeratorError(
                f"the classifier of {self._option} has worked on one item for {seconds:.0f} s, and counts as hung; "
                f"if it needs that long, raise {self._option}.timeout_s"
            )

    async def score(self, item: Item) -> Scores:
        windows = await asyncio.wrap_future(self._thread.submit(self._classify, item))
        if any(math.isnan(score) for window in windows for score in window.values()):
            raise _no_verdict("gave scores that are no numbers")
        limits = self._args.refuse
        find_refused = refused_together if self._model.is_exclusive else refused_alone
        refused = {label for window in windows for label in find_refused(window, limits)}
        return Scores(
            flagged=bool(refused),
            categories=dict.fromkeys(refused, True),
            category_scores={label: max(window[label] for window in windows) for label in limits},
        )

    def _classify(self, item: Item) -> list[dict[str, float]]:
        self._busy_since = time.monotonic()
        try:
            return self._model.score(item)
        finally:
            self._busy_since = math.inf


class ServerScorer:
    """Sends each item in a request of its own: OpenAI's API has one result for all parts of an input."""

    max_concurrency = 16

    def __init__(self, args: ScorerArgs, kind: str) -> None:
        key = "" if args.key_variable is None else os.environ.get(args.key_variable, "").strip()
        if args.key_variable is not None and not key:  # it may be the key itself, which no message may repeat
            raise ConfigError(f"moderation.{kind}.key_variable names no environment variable that is set; set it where the server runs")
        self._args = args
        self._http = httpx2.AsyncClient(base_url=args.url or "", headers={"authorization": f"Bearer {key}"} if key else {}, timeout=None)
        self._paused_until = 0.0

    def check_health(self) -> None:
        """Do nothing: each request has its timeout."""

    async def score(self, item: Item) -> Scores:
        result = await self._ask(item)
        kind = "text" if isinstance(item, str) else "image"
        scores = {label: score for label, score in result.category_scores.items() if score is not None}
        # OpenAI gives the score 0 in categories for which it has not looked at this kind of input.
        if (applied := result.category_applied_input_types) is not None:
            scores = {label: score for label, score in scores.items() if kind in applied.get(label, ())}
        if not scores:
            raise _no_verdict(f"gave the {kind} no score")
        if missing := [label for label in self._args.refuse if label not in scores]:
            raise _no_verdict(f"gave the {kind} no score for {missing[0]}")
        refused = refused_alone(scores, self._args.refuse)
        refused |= {label for label, holds in result.categories.items() if holds}
        return Scores(
            flagged=result.flagged or bool(refused),
            categories=dict.fromkeys(refused, True),
            category_scores=result.category_scores,
        )

    async def _ask(self, item: Item) -> Scores:
        if (seconds := self._paused_until - time.monotonic()) > 0:
            raise _busy(seconds)
        model = {} if self._args.model is None else {"model": self._args.model}
        body = {**model, "input": item if isinstance(item, str) else [await asyncio.to_thread(_image_input, item)]}
        try:
            async with asyncio.timeout(self._args.timeout_s):
                answer = await self._http.post("moderations", json=body)
            (scores,) = _ModerationResponse.model_validate_json(answer.raise_for_status().content).results
        except TimeoutError as error:
            raise _no_verdict(f"did not answer within {self._args.timeout_s:g} s") from error
        except httpx2.HTTPStatusError as error:
            raise self._note_refusal(error.response) from error
        except httpx2.HTTPError as error:
            raise _no_verdict("cannot be reached") from error
        except ValidationError as error:
            raise _no_verdict("did not answer in the shape of OpenAI's moderations") from error
        return scores

    def _note_refusal(self, answer: httpx2.Response) -> ModeratorError:
        """Return the error for a status other than 2xx, and begin the pause that it asks for."""
        status = answer.status_code
        if NO_CREDIT in answer.content:
            return _no_verdict("has no credit left")
        seconds = read_retry_after(answer.headers)
        is_busy = status == 429 or (answer.is_server_error and seconds > 0)
        if not is_busy:
            return _no_verdict(f"answered with status {status}")
        log.warning("the moderator answered with status %d, and asks for a pause of %g s", status, seconds)
        self._paused_until = max(self._paused_until, time.monotonic() + seconds)
        return _busy(seconds)


def _image_input(image: Image.Image) -> dict[str, Any]:
    file = io.BytesIO()
    image.save(file, "JPEG", quality=90)
    return {"type": "image_url", "image_url": {"url": f"data:image/jpeg;base64,{base64.b64encode(file.getvalue()).decode()}"}}


def _busy(seconds: float) -> ModeratorBusyError:
    message = "the server's moderator takes no more checks for now, and nothing is shown unchecked; try again later"
    return ModeratorBusyError(message, retry_after=seconds)


def refused_alone(scores: Mapping[str, float], limits: Mapping[str, float]) -> set[str]:
    """Return the labels whose own score reaches their threshold."""
    return {label for label, limit in limits.items() if scores[label] >= limit}


def refused_together(scores: Mapping[str, float], limits: Mapping[str, float]) -> set[str]:
    """Return the top labels whose scores together reach a threshold, for a classifier with mutually exclusive labels.

    Such scores sum to 1, so a model that wavers between two refused labels gives neither a high score. Each threshold
    is compared with the sum over the labels that are refused at least as strictly.
    """
    highest_first = sorted(limits, key=lambda label: -scores[label])
    refused: set[str] = set()
    for limit in set(limits.values()):
        counted = [label for label in highest_first if limits[label] <= limit]
        total = 0.0
        for count, label in enumerate(counted, 1):
            total += scores[label]
            if total >= limit:
                refused.update(counted[:count])
                break
    return refused


def _no_verdict(reason: str) -> ModeratorError:
    """Log the reason, and return the error for clients, who need not know the moderator's address."""
    log.warning("the moderator %s", reason)
    return ModeratorError(f"the server's moderator {reason}, and nothing is shown unchecked; try again later, or tell the operator")
