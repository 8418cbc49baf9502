"""a text or a picture -> its scores, from a classifier in this process or from a server in the shape of OpenAI's moderations"""

import asyncio
import base64
import io
import os
from concurrent.futures import ThreadPoolExecutor
from typing import Annotated, Any, Protocol

import httpx2
from PIL import Image
from pydantic import BaseModel, Field, ValidationError

from aiprod_components.errors import ConfigError, ModeratorError
from aiprod_components.hub import fetch_folder
from aiprod_components.written_values import meant_or_all
from deployments.config.moderation import ScorerArgs
from deployments.telemetry.logs import logger

log = logger(__name__)

Item = str | Image.Image


class Scores(BaseModel, strict=True):
    """One result of OpenAI's moderations, as far as it is read."""

    flagged: bool
    categories: dict[str, bool | None]
    category_scores: dict[str, Annotated[float, Field(ge=0, le=1)] | None]
    category_applied_input_types: dict[str, list[str]] | None = None


class _Answer(BaseModel):
    results: list[Scores] = Field(min_length=1, max_length=1)


class Scorer(Protocol):
    """Scores texts, or pictures."""

    async def score(self, item: Item) -> Scores:
        """Raises ModeratorError where there are no scores that can be trusted."""
        ...


def make_scorer(args: ScorerArgs, kind: str) -> Scorer:
    """Make the scorer of `text` or `pictures`. Raises ConfigError or CheckpointError."""
    return ClassifierScorer(args, kind) if args.url is None else ServerScorer(args, kind)


class ClassifierScorer:
    """Scores one item at a time, on the GPU if Ray has granted one."""

    def __init__(self, args: ScorerArgs, kind: str) -> None:
        from aiprod_components.models.classifier import Classifier  # loads torch
        from deployments.stage.device import granted_device

        option = f"moderation.{kind}"
        self._model = Classifier(fetch_folder(args.model or ""), reads_text=kind == "text", option=option, device=granted_device())
        if unknown := sorted(args.refuse.keys() - set(self._model.labels)):
            known = meant_or_all(unknown[0], self._model.labels, others="the labels are")
            raise ConfigError(f"{option}.refuse names {unknown[0]!r}, which is no label of {args.model}; {known[:500]}")
        self._labels, self._thread = list(args.refuse), ThreadPoolExecutor(1, "classifier")

    async def score(self, item: Item) -> Scores:
        scores = await asyncio.get_running_loop().run_in_executor(self._thread, self._model.score, item)
        try:
            return Scores(flagged=False, categories={}, category_scores={label: scores[label] for label in self._labels})
        except ValidationError as error:
            raise _no_verdict("gave scores that are no numbers") from error


class ServerScorer:
    """Sends each item in a request of its own: OpenAI's API has one result for all parts of an input."""

    def __init__(self, args: ScorerArgs, kind: str) -> None:
        key = "" if args.key_variable is None else os.environ.get(args.key_variable, "").strip()
        if args.key_variable is not None and not key:  # it may be the key itself, which no message may repeat
            raise ConfigError(f"moderation.{kind}.key_variable names no environment variable that is set; set it where the server runs")
        self._args = args
        self._http = httpx2.AsyncClient(base_url=args.url or "", headers={"authorization": f"Bearer {key}"} if key else {}, timeout=None)

    async def score(self, item: Item) -> Scores:
        model = {} if self._args.model is None else {"model": self._args.model}
        body = {**model, "input": item if isinstance(item, str) else [await asyncio.to_thread(_image_input, item)]}
        try:
            async with asyncio.timeout(self._args.timeout_s):
                answer = await self._http.post("moderations", json=body)
            (scores,) = _Answer.model_validate_json(answer.raise_for_status().content).results
        except TimeoutError as error:
            raise _no_verdict(f"did not answer within {self._args.timeout_s:g} s") from error
        except httpx2.HTTPStatusError as error:
            raise _no_verdict(f"answered with status {error.response.status_code}") from error
        except httpx2.HTTPError as error:
            raise _no_verdict("cannot be reached") from error
        except ValidationError as error:
            raise _no_verdict("did not answer in the shape of OpenAI's moderations") from error
        kind, applied = "text" if isinstance(item, str) else "image", scores.category_applied_input_types
        # OpenAI gives the score 0 in categories for which it has not looked at this kind of input.
        scored = {label for label, score in scores.category_scores.items() if score is not None}
        scored = scored if applied is None else {label for label in scored if kind in applied.get(label, ())}
        if not scored:
            raise _no_verdict(f"gave the {kind} no score")
        if missing := [label for label in self._args.refuse if label not in scored]:
            raise _no_verdict(f"gave the {kind} no score for {missing[0]}")
        return scores


def _image_input(picture: Image.Image) -> dict[str, Any]:
    file = io.BytesIO()
    picture.save(file, "JPEG", quality=90)
    return {"type": "image_url", "image_url": {"url": f"data:image/jpeg;base64,{base64.b64encode(file.getvalue()).decode()}"}}


def _no_verdict(reason: str) -> ModeratorError:
    """Log the reason, and return the error for clients, who need not know the moderator's address."""
    log.warning("the moderator %s", reason)
    return ModeratorError(f"the server's moderator {reason}, and nothing is shown unchecked; try again later, or tell the operator")
