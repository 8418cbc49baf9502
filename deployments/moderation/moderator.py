"""Define the moderator: the Serve deployment that checks a job's texts and sampled frames for forbidden content.

A scorer (a classifier, or a remote server) scores each text or image. The verdict says whether the content is refused, and why.
"""

import asyncio
import hashlib
import time
from collections.abc import Hashable, Iterator
from typing import Any, cast

from aiprod_components.calls.checks import MODERATOR, CheckFrames, CheckRequest
from aiprod_components.errors import ModeratorError
from aiprod_components.media.samples import sample_generated, sample_npy, sample_upload
from aiprod_components.plan import fill
from aiprod_components.values import InputImage
from deployments.config.settings import ApiArgs
from deployments.head.own_replica import replica_id
from deployments.head.stoppable import UnhealthyAfterShutdown
from deployments.jobs.records import StepReceipt, Verdict
from deployments.messages.envelope import Envelope
from deployments.messages.orders import Order, Published
from deployments.moderation.scorers import Item, Scores, make_scorer
from deployments.scheduling.gate import Gate
from deployments.scheduling.job_priority import JobPriority
from deployments.storage.artifacts import ArtifactStore, file_key
from deployments.telemetry.setup import start_telemetry

Items = Iterator[tuple[str, Item]]  # texts or images, each with its name for error messages

MAX_CACHED_SCORES = 4096  # scores are cached so that a retried check need not score the same items again


class Moderator(UnhealthyAfterShutdown):
    """Runs the moderation steps of a plan, as a stage runs the other steps.

    The moderator only returns the verdict. It is the dispatcher that ends a job whose content is refused.
    """

    def __init__(self, args: ApiArgs) -> None:
        start_telemetry()
        assert args.moderation is not None, "without moderation the graph has no moderator"
        self._frames_per_second = args.moderation.frames_per_second  # frames to check per second of video
        self._artifacts = ArtifactStore(args.artifacts_url)
        self._replica = replica_id()
        scorer_args = {"text": args.moderation.text, "pictures": args.moderation.pictures}
        self._scorers = {kind: make_scorer(each, kind) for kind, each in scorer_args.items() if each is not None}
        # A Gate is a semaphore that tenants share fairly. It limits the concurrent calls to a scorer.
        self._gates = {kind: Gate(scorer.max_concurrency) for kind, scorer in self._scorers.items()}
        self._score_cache: dict[Hashable, Scores] = {}

    async def check_health(self) -> None:
        """Raise if a classifier hangs, so that Serve replaces this replica."""
        await super().check_health()
        for scorer in self._scorers.values():
            scorer.check_health()

    async def check_preview(self, preview: InputImage, priority: JobPriority) -> Verdict:
        """Return the verdict on a preview of a running job. Previews are checked outside the plan. Raises ModeratorError."""
        return await self._check(self._frames(preview), priority, step=None)

    async def run(self, order: Order, /, **inputs: Envelope) -> Envelope:
        """Run a moderation step. Return the checked file, if any, with the verdict in its receipt.

        Raises ModeratorError if no verdict can be reached.
        """
        began = time.time()
        # `inputs` are the envelopes of earlier steps. Open them, and put their results into the call's arguments.
        call = cast(CheckRequest | CheckFrames, fill(order.call, {name: envelope.open() for name, envelope in inputs.items()}))
        file = call.file if isinstance(call, CheckFrames) else ""
        items = self._request_items(call) if isinstance(call, CheckRequest) else self._frames(file, call.npy_frame_rate, call.cuts)
        if order.job is None:
            verdict = await self._check(items, JobPriority(), step=None)
        else:
            verdict = await self._check(items, order.job.priority, step=(order.job.claim.id, order.step))
        receipt: StepReceipt = {
            "step": order.step,
            "stage": MODERATOR,
            "replica": self._replica,
            "queued_seconds": round(max(began - order.sent_at, 0.0), 4),
            "run_seconds": round(time.time() - began, 4),
            "ended_at": round(time.time(), 4),
            "gpus": 0,
            "cache_hit": False,
            "attempt": 0 if order.job is None else order.job.claim.attempt,
            "verdict": verdict,
        }
        return Envelope.of(file, receipts=(receipt,))

    async def _check(self, items: Items, priority: JobPriority, *, step: tuple[str, str] | None) -> Verdict:
        """Decode and score the items one at a time, and stop at the first that is refused.

        `step` is (job id, step name), under which scores are cached for a retry. None turns that off.
        """
        checked = 0
        highest: dict[str, float] = {}
        while (named := await asyncio.to_thread(next, items, None)) is not None:
            name, item = named
            key = None if step is None else (step, checked, await asyncio.to_thread(_digest, item))
            result = await self._score(item, priority, key=key)
            scores = {label: score for label, score in result.category_scores.items() if score is not None}
            highest |= {label: max(round(score, 4), highest.get(label, 0.0)) for label, score in scores.items()}
            checked += 1
            if result.flagged:
                return {"flagged": True, "subject": name, "categories": sorted(result.categories), "scores": highest, "checked": checked}
        if not checked:
            raise ModeratorError("the moderator found no frame to check, and nothing is shown unchecked; try again")
        return {"flagged": False, "subject": None, "categories": [], "scores": highest, "checked": checked}

    async def _score(self, item: Item, priority: JobPriority, *, key: Hashable | None) -> Scores:
        """Score an item at its job's priority, unless an earlier try of that job has.

        If each try began anew, a video with more frames than a rate limit allows would never pass.
        """
        if key in self._score_cache:
            return self._score_cache[key]
        kind = "text" if isinstance(item, str) else "pictures"
        async with self._gates[kind].turn(priority):
            scores = await self._scorers[kind].score(item)
        if key is not None:
            self._score_cache[key] = scores
            if len(self._score_cache) > MAX_CACHED_SCORES:
                del self._score_cache[next(iter(self._score_cache))]
        return scores

    def _request_items(self, call: CheckRequest) -> Items:
        for number, prompt in enumerate(call.prompts):
            yield "a later prompt" if number else "the prompt", prompt
        for upload in call.uploads:
            for at, image in sample_upload(upload, per_second=self._frames_per_second, seconds=call.seconds):
                yield "an uploaded image" if isinstance(upload, InputImage) else f"an uploaded video at {at:.1f} s", image

    def _frames(self, file: Any, npy_frame_rate: float | None = None, cuts: tuple[float, ...] = ()) -> Items:
        """Yield frames of the very bytes that clients would get."""
        if isinstance(file, Published):
            data = self._artifacts.get(file_key(file.prefix, "video"))
            media_type = file.files["video"][0]
        else:
            data = file.data
            media_type = "image/webp" if isinstance(file, InputImage) else "video/mp4"
        if npy_frame_rate is None:
            samples = sample_generated(data, media_type, per_second=self._frames_per_second, cuts=cuts)
        else:
            samples = list(sample_npy(data, frame_rate=npy_frame_rate, per_second=self._frames_per_second))
            del data  # up to 1 GB, which would stay in RAM while the samples wait for the scorer
        for at, image in samples:
            yield f"the frame at {at:.1f} s", image


def _digest(item: Item) -> bytes:
    data = item.encode(errors="surrogatepass") if isinstance(item, str) else item.tobytes()
    return hashlib.sha256(data).digest()
