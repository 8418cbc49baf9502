"""Validate idempotency keys, and hash the requests that carry them.

A client sends the same key again when it retries a request. The hash tells such a retry from a different request that
reuses the key.
"""

import hashlib
import json

from aiprod_components.errors import InvalidRequestError
from deployments.service.parsing.body import Body

FIELD = "idempotency-key"  # the name of the HTTP header, for error messages
MAX_IDEMPOTENCY_KEY_LENGTH = 255  # in characters


def check_key(key: str) -> None:
    """Raise InvalidRequestError for a key that cannot be stored."""
    if not 1 <= len(key) <= MAX_IDEMPOTENCY_KEY_LENGTH:
        message = f"{FIELD} must have 1 to {MAX_IDEMPOTENCY_KEY_LENGTH} characters, got {len(key)}"
        raise InvalidRequestError(message, field=FIELD)
    if "\0" in key:  # gRPC's CreateVideos can carry a NUL in its key, and PostgreSQL cannot store one
        raise InvalidRequestError(f"{FIELD} contains the character NUL; leave it out", field=FIELD)


def hash_request(operation: str, body: Body) -> str:
    """Hash a request, to detect an idempotency key that is reused for another request. The order of fields does not matter."""
    files = {name: hashlib.sha256(data).hexdigest() for name, data in body.files.items()}
    # The image routes rewrite a request's fields. They set `hashed_fields`, so that the hash covers what the client sent.
    fields = body.fields if body.hashed_fields is None else body.hashed_fields
    text = json.dumps([operation, fields, files], sort_keys=True)
    return hashlib.sha256(text.encode()).hexdigest()
