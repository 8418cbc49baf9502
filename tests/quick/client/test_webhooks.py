"""Test that the client parses correctly signed webhooks and rejects all others."""

import base64
import hashlib
import hmac
import json
import time

import pytest

from aiprod_client import WebhookVerificationError, verify_webhook, webhooks

SECRET = "whsec_MfKQ9r8GKYqrTwjUPD8ILPZIo2LaLaSw"
PAYLOAD = b'{"type": "video.completed",  "data": {"id": "video_1", "prompt": "\xc3\xa9t\xc3\xa9"}}'
# The example of the Standard Webhooks libraries' own tests.
EXAMPLE_PAYLOAD = b'{"test": 2432232314}'
EXAMPLE = {
    "webhook-id": "msg_p5jXN8AQM9LWM0D4loKWxJek",
    "webhook-timestamp": "1614265330",
    "webhook-signature": "v1,g0hM9SsE+OTPJTGt/tmIKtSyZlE3uFJELVlNIOLJ1OE=",
}


def signature(payload: bytes, *, secret: str = SECRET, id: str = "msg_1", timestamp: int) -> str:
    """As the standard says it: base64 of the HMAC-SHA256 of id.timestamp.payload, by the bytes that the secret encodes."""
    key = base64.b64decode(secret.removeprefix("whsec_"))
    return "v1," + base64.b64encode(hmac.new(key, f"{id}.{timestamp}.".encode() + payload, hashlib.sha256).digest()).decode()


def headers(payload: bytes = PAYLOAD, *, age: int = 0, changed: dict[str, str] | None = None) -> dict[str, str]:
    timestamp = int(time.time()) - age
    signed = signature(payload, timestamp=timestamp)
    return {"webhook-id": "msg_1", "webhook-timestamp": str(timestamp), "webhook-signature": signed, **(changed or {})}


def test_a_signed_webhook_is_read() -> None:
    assert verify_webhook(PAYLOAD, headers(), SECRET) == json.loads(PAYLOAD)
    assert verify_webhook(PAYLOAD, headers(), SECRET.removeprefix("whsec_")) == json.loads(PAYLOAD)


def test_the_standard_s_own_example_is_read(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(webhooks.time, "time", lambda: 1614265330.0)
    assert verify_webhook(EXAMPLE_PAYLOAD, EXAMPLE, SECRET) == {"test": 2432232314}


def test_headers_have_no_case() -> None:
    titled = {name.title(): value for name, value in headers().items()}
    assert verify_webhook(PAYLOAD, titled, SECRET)["type"] == "video.completed"


def test_one_of_many_signatures_is_enough() -> None:
    """While a secret is changed, both sign."""
    good = headers()["webhook-signature"]
    listed = f"v1a,AAAA v1,bm9uZQ== v1,schön {good}"
    assert verify_webhook(PAYLOAD, headers(changed={"webhook-signature": listed}), SECRET)


@pytest.mark.parametrize(
    "changed",
    [
        {"webhook-signature": "v1,bm9uZQ=="},
        {"webhook-signature": ""},
        {"webhook-signature": "v1"},
        {"webhook-id": "msg_2"},
    ],
)
def test_what_is_not_signed_so_is_refused(changed: dict[str, str]) -> None:
    with pytest.raises(WebhookVerificationError, match="does not match its body"):
        verify_webhook(PAYLOAD, headers(changed=changed), SECRET)


def test_another_body_secret_time_or_version_of_the_signature_is_refused() -> None:
    sent = headers()
    newer = {**sent, "webhook-signature": sent["webhook-signature"].replace("v1,", "v2,")}
    later = {**sent, "webhook-timestamp": str(int(sent["webhook-timestamp"]) + 60)}
    refused = [(PAYLOAD + b" ", sent, SECRET), (PAYLOAD, sent, "whsec_AAAA"), (PAYLOAD, newer, SECRET), (PAYLOAD, later, SECRET)]
    for payload, signed, secret in refused:
        with pytest.raises(WebhookVerificationError, match="does not match"):
            verify_webhook(payload, signed, secret)


def test_a_webhook_is_of_the_last_five_minutes_and_clocks_may_differ_a_little() -> None:
    for age in (290, -290):
        assert verify_webhook(PAYLOAD, headers(age=age), SECRET)
    for age in (310, -310, 100_000):
        with pytest.raises(WebhookVerificationError, match="300 s are allowed"):
            verify_webhook(PAYLOAD, headers(age=age), SECRET)
    with pytest.raises(WebhookVerificationError, match=r"webhook-timestamp.*got 'yesterday'"):
        verify_webhook(PAYLOAD, headers(changed={"webhook-timestamp": "yesterday"}), SECRET)


@pytest.mark.parametrize("name", ["webhook-id", "webhook-timestamp", "webhook-signature"])
def test_a_header_that_is_missing_is_named(name: str) -> None:
    sent = headers()
    del sent[name]
    with pytest.raises(WebhookVerificationError, match=f"the webhook has no {name} header"):
        verify_webhook(PAYLOAD, sent, SECRET)


@pytest.mark.parametrize("payload", [b"not json", b"[]", b"\xff"])
def test_a_signed_body_that_is_no_object_is_refused(payload: bytes) -> None:
    with pytest.raises(WebhookVerificationError, match="the webhook's body"):
        verify_webhook(payload, headers(payload), SECRET)


def test_a_secret_that_is_none_is_said() -> None:
    with pytest.raises(WebhookVerificationError, match="the secret must be whsec_ and base64"):
        verify_webhook(PAYLOAD, headers(), "whsec_???")
