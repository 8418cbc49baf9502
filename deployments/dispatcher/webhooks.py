"""Send pending webhook events to the users' URLs: sign each event, post it, and schedule a retry if that fails."""

import asyncio
import base64
import hashlib
import hmac
import json
import time
from collections.abc import Callable
from typing import Any

from aiprod_components.errors import AiprodError
from deployments.jobs.db.threads import in_database_thread
from deployments.jobs.keys import WEBHOOK_SECRET_PREFIX
from deployments.jobs.outbox import Delivery, Outbox
from deployments.outgoing import Outgoing, Reply
from deployments.telemetry import span_names
from deployments.telemetry.logs import logger
from deployments.telemetry.spans import Span, TraceContext
from deployments.telemetry.traces import is_recorded, record

log = logger(__name__)

MAX_CONCURRENT = 128  # concurrent deliveries; a receiver that does not respond holds its slot until the timeout
TIMEOUT_SECONDS = 15.0  # for one POST to a receiver
# A dispatcher claims an event for this long, so that no other dispatcher sends it too. This covers the POST's timeout,
# plus time to record the outcome in the database.
LEASE_SECONDS = 60.0
MAX_TRIES = 12  # spread over about five hours, unless the receiver asks for longer pauses
GONE = 410  # the HTTP status by which a receiver stops the retries of an event


def sign(payload: bytes, *, id: str, timestamp: int, secret: str) -> dict[str, str]:
    """Return the headers that let a receiver verify the payload's origin and age (standardwebhooks.com)."""
    key = base64.b64decode(secret.removeprefix(WEBHOOK_SECRET_PREFIX), validate=True)
    signature = hmac.digest(key, f"{id}.{timestamp}.".encode() + payload, hashlib.sha256)
    return {"webhook-id": id, "webhook-timestamp": str(timestamp), "webhook-signature": f"v1,{base64.b64encode(signature).decode()}"}


class WebhookDeliverer:
    """Delivers many events at once, so that a slow receiver does not delay the others.

    `outbox` is the database's table of pending events, and `outgoing` the HTTP client. `get_secret(tenant)` returns
    the signing secret. `on_result` is called with the result of each delivery: "delivered", "put_off" (postponed) or "given_up".
    """

    def __init__(
        self, outbox: Outbox, outgoing: Outgoing, get_secret: Callable[[str], str], on_result: Callable[[str], None] = lambda result: None
    ) -> None:
        self._outbox = outbox
        self._outgoing = outgoing
        self._get_secret = get_secret
        self._on_result = on_result
        self._deliveries: set[asyncio.Task[None]] = set()

    async def deliver_due(self) -> int:
        """Start to deliver the events that are due, up to MAX_CONCURRENT, and return their number without waiting for the receivers.

        Never raises: errors are logged, and the events are due again when their lease ends.
        """
        if (free_slots := MAX_CONCURRENT - len(self._deliveries)) <= 0:
            return 0
        try:
            due = await in_database_thread(self._outbox.claim_deliveries, free_slots, LEASE_SECONDS)
        except Exception:
            log.exception("webhooks that are due cannot be read")
            return 0
        for delivery in due:
            task = asyncio.create_task(self._deliver(delivery))
            self._deliveries.add(task)
            task.add_done_callback(self._ended)
        return len(due)

    async def settle(self) -> None:
        """Wait for the deliveries that have started, which takes no longer than their timeout."""
        await asyncio.gather(*self._deliveries, return_exceptions=True)

    async def _deliver(self, delivery: Delivery) -> None:
        job = TraceContext.parse(delivery.traceparent)
        context = None if job is None else job.child()
        began = time.time()
        reply, error = await self._post(delivery, context)
        status = None if reply is None else reply.status
        tries = 0 if status == GONE else MAX_TRIES
        if error is None:
            result = "delivered"
            await in_database_thread(self._outbox.delivered, delivery.id)
        else:
            result = "given_up" if delivery.tries >= tries else "put_off"
            requested_pause = 0.0 if reply is None else reply.retry_after
            await in_database_thread(self._outbox.undelivered, delivery.id, error, tries, requested_pause)
        self._on_result(result)
        if context is not None:
            facts: dict[str, Any] = {
                span_names.TRY: delivery.tries,
                span_names.HTTP_STATUS: status,
                span_names.JOB_ID: delivery.payload["data"]["id"],
            }
            record(
                Span(span_names.WEBHOOK, context, job, began, time.time(), facts, error=None if error is None else result, kind="client")
            )

    async def _post(self, delivery: Delivery, context: TraceContext | None) -> tuple[Reply | None, str | None]:
        """Return the receiver's reply, if any; and why the event was not delivered, None if it was."""
        try:
            body = json.dumps(delivery.payload, ensure_ascii=False, separators=(",", ":")).encode()
            headers = sign(body, id=delivery.id, timestamp=int(time.time()), secret=self._get_secret(delivery.tenant))
            headers |= {"traceparent": str(context)} if context is not None and is_recorded(context) else {}
            async with asyncio.timeout(TIMEOUT_SECONDS):
                reply = await self._outgoing.post(delivery.url, body=body, headers={**headers, "content-type": "application/json"})
        except TimeoutError:
            return None, f"did not answer within {TIMEOUT_SECONDS:g} s"
        except AiprodError as error:
            return None, error.message
        except Exception as error:
            # Counted as a failed try: raised, it would come again at the end of every lease, for ever.
            log.exception("webhook %s could not be posted", delivery.id)
            return None, f"could not be posted ({type(error).__name__}); the server's log says why"
        return reply, None if 200 <= reply.status < 300 else f"answered {reply.status}"

    def _ended(self, task: asyncio.Task[None]) -> None:
        self._deliveries.discard(task)
        if not task.cancelled() and (error := task.exception()):
            log.error("the result of a webhook's delivery could not be written; it will be delivered again", exc_info=error)
