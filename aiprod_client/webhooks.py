"""Verify a webhook's signature and return its event, as https://www.standardwebhooks.com specifies."""

import base64
import binascii
import hashlib
import hmac
import json
import time
from collections.abc import Mapping
from typing import Any

from aiprod_client.errors import WebhookVerificationError

TOLERANCE_SECONDS = 300.0  # how far a webhook's timestamp may be from now, which limits replays
PREFIX = "whsec_"  # every webhook secret begins with this


def verify_webhook(payload: bytes, headers: Mapping[str, str], secret: str) -> dict[str, Any]:
    """Check a webhook's signature and return its event.

        event = verify_webhook(request.body, request.headers, os.environ["WEBHOOK_SECRET"])
        if event["type"] == "video.completed":
            client.download(event["data"]["id"], "video.mp4")

    Args:
      payload: The request's body, byte for byte. Do not parse and serialize it first.
      headers: The request's headers.
      secret: What `aiprod keys webhook-secret TENANT` prints.

    Raises:
      WebhookVerificationError: The body was not signed with the secret within the last five minutes.
    """
    lowercase = {name.lower(): value for name, value in headers.items()}
    missing = [name for name in ("webhook-id", "webhook-timestamp", "webhook-signature") if name not in lowercase]
    if missing:
        raise _refused(f"the webhook has no {missing[0]} header")
    _check_time(lowercase["webhook-timestamp"])
    signed = b".".join([lowercase["webhook-id"].encode(), lowercase["webhook-timestamp"].encode(), payload])
    expected = base64.b64encode(hmac.digest(_key(secret), signed, hashlib.sha256))
    # The header may list several signatures, as in "v1,BASE64 v1,BASE64". One of them must match.
    signatures = (signature.partition(",") for signature in lowercase["webhook-signature"].split(" "))
    if not any(hmac.compare_digest(expected, given.encode()) for version, _, given in signatures if version == "v1"):
        raise _refused("the webhook's signature does not match its body and the secret")
    return _read(payload)


def _check_time(timestamp: str) -> None:
    try:
        age = time.time() - int(timestamp)
    except ValueError as error:
        raise _refused(f"webhook-timestamp must be seconds since 1970, got {timestamp!r}") from error
    if abs(age) > TOLERANCE_SECONDS:
        raise _refused(f"the webhook is {abs(age):.0f} s {'old' if age > 0 else 'ahead'}; {TOLERANCE_SECONDS:.0f} s are allowed")


def _key(secret: str) -> bytes:
    try:
        return base64.b64decode(secret.removeprefix(PREFIX), validate=True)
    except binascii.Error as error:
        raise _refused(f"the secret must be {PREFIX} and base64, as `aiprod keys webhook-secret` prints it") from error


def _read(payload: bytes) -> dict[str, Any]:
    try:
        record = json.loads(payload)
    except ValueError as error:
        raise _refused(f"the webhook's body is not JSON: {error}") from error
    if not isinstance(record, dict):
        raise _refused(f"the webhook's body must be a JSON object, got {type(record).__name__}")
    return record


def _refused(message: str) -> WebhookVerificationError:
    return WebhookVerificationError(message, code="invalid_webhook")
