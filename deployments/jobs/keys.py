"""Manage API keys and webhook secrets.

Both depend on the pepper, a server-wide secret that is stored outside the database. The database has only a hash of each
API key, keyed with the pepper. Webhook secrets are not stored: they are derived from the pepper on demand.
"""

import base64
import hashlib
import hmac
import re
import secrets
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, fields
from typing import Any

from sqlalchemy import delete, insert, or_, select, update

from aiprod_components.errors import ConfigError
from deployments.jobs.db.clock import Clock
from deployments.jobs.db.database import Database
from deployments.jobs.tables import api_keys

KEY_SECRET_PATTERN = re.compile(r"ap_[A-Za-z0-9_-]{43}")  # an API key's secret, the text that a client sends: 256 random bits in Base64
WEBHOOK_SECRET_PREFIX = "whsec_"
PEPPER_BYTES = 32  # min length of the pepper


def webhook_secret(pepper: bytes, tenant: str) -> str:
    """Return the secret with which a tenant verifies webhooks. It changes only with the server's pepper."""
    derived = hmac.digest(pepper, b"webhook\0" + tenant.encode(), hashlib.sha256)
    return WEBHOOK_SECRET_PREFIX + base64.b64encode(derived).decode()


@dataclass(frozen=True)
class KeyRecord:
    """Describes an API key. The key's secret is not part of the record."""

    id: str
    tenant: str
    name: str
    scopes: frozenset[str]
    created_at: float
    expires_at: float | None
    revoked_at: float | None


KEY_COLUMNS = [api_keys.c[field.name] for field in fields(KeyRecord)]  # the columns to select for a KeyRecord
# The conditions for a usable key: neither revoked nor expired.
VALID = (
    api_keys.c.revoked_at.is_(None),
    or_(api_keys.c.expires_at.is_(None), api_keys.c.expires_at > Clock()),
)


class KeyStore:
    """Stores API keys as hashes. Someone who has only the database can neither read a key nor test a guess."""

    def __init__(self, database: Database, pepper: bytes) -> None:
        if len(pepper) < PEPPER_BYTES:
            raise ConfigError(f"AIPROD_PEPPER must have at least {PEPPER_BYTES} bytes, got {len(pepper)}; use a long random text")
        self._database = database
        self._pepper = pepper

    def create(self, tenant: str, name: str, scopes: Iterable[str], expires_in: float | None) -> tuple[str, KeyRecord]:
        """Create a key that is valid for `expires_in` seconds (None: forever). Return the secret, which is not stored, and the record."""
        secret = f"ap_{secrets.token_urlsafe(32)}"
        row: dict[str, Any] = {
            "id": f"key_{secrets.token_hex(8)}",
            "tenant": tenant,
            "name": name,
            "scopes": sorted(scopes),
            "hash": self._hash(secret),
            "created_at": Clock(),
            "expires_at": None if expires_in is None else Clock() + expires_in,
        }
        with self._database.write() as connection:
            return secret, _record(connection.execute(insert(api_keys).values(row).returning(*KEY_COLUMNS)).mappings().one())

    def find(self, secret: str) -> KeyRecord | None:
        """Return the record of a valid key, or None if it is unknown, expired or revoked."""
        if KEY_SECRET_PATTERN.fullmatch(secret) is None:
            return None
        digest = self._hash(secret)
        with self._database.read() as connection:
            row = (
                connection.execute(select(*KEY_COLUMNS, api_keys.c.hash).where(api_keys.c.hash == digest, *VALID)).mappings().one_or_none()
            )
        # The index compares hashes, whose bytes a client cannot choose; `compare_digest` takes the same time for any hash.
        return _record(row) if row is not None and hmac.compare_digest(row["hash"], digest) else None

    def find_tenants(self, secrets: Sequence[str]) -> Sequence[str | None]:
        """Return the tenant of each valid key, and None for any other."""
        digests = [self._hash(secret) if KEY_SECRET_PATTERN.fullmatch(secret) else "" for secret in secrets]
        found = select(api_keys.c.hash, api_keys.c.tenant).where(api_keys.c.hash.in_(set(digests)), *VALID)
        with self._database.read() as connection:
            tenants: dict[str, str] = {row.hash: row.tenant for row in connection.execute(found)}
        return [tenants.get(digest) for digest in digests]

    def find_by_id(self, key_id: str) -> KeyRecord | None:
        """Return the record of a valid key, as `find` does."""
        found = select(*KEY_COLUMNS).where(api_keys.c.id == key_id, *VALID)
        with self._database.read() as connection:
            row = connection.execute(found).mappings().one_or_none()
        return None if row is None else _record(row)

    def has_any(self) -> bool:
        """Return whether there is a key, even a revoked or expired one."""
        with self._database.read() as connection:
            return connection.scalar(select(api_keys.c.id).limit(1)) is not None

    def read_ids(self, *, is_revoked: bool) -> set[str]:
        """Return the ids of the revoked keys, or of all others."""
        revoked = api_keys.c.revoked_at.is_not(None)
        with self._database.read() as connection:
            return set(connection.scalars(select(api_keys.c.id).where(revoked if is_revoked else ~revoked)))

    def clear(self) -> int:
        """Delete all keys, and return how many there were."""
        with self._database.write() as connection:
            return connection.execute(delete(api_keys)).rowcount

    def revoke(self, key_id: str) -> bool:
        """Revoke a key. Return False if there is none, or it was revoked before."""
        with self._database.write() as connection:
            revoked = update(api_keys).where(api_keys.c.id == key_id, api_keys.c.revoked_at.is_(None)).values(revoked_at=Clock())
            return connection.execute(revoked).rowcount == 1

    def _hash(self, secret: str) -> str:
        return hmac.new(self._pepper, secret.encode(), hashlib.sha256).hexdigest()

    def list(self, tenant: str | None = None) -> list[KeyRecord]:
        """Return all keys, or those of one tenant, oldest first, with expired and revoked ones."""
        found = select(*KEY_COLUMNS).order_by(api_keys.c.created_at, api_keys.c.id)
        if tenant is not None:
            found = found.where(api_keys.c.tenant == tenant)
        with self._database.read() as connection:
            return [_record(row) for row in connection.execute(found).mappings()]


def _record(row: Mapping[Any, Any]) -> KeyRecord:
    return KeyRecord(
        **{column.name: row[column.name] for column in KEY_COLUMNS if column.name != "scopes"}, scopes=frozenset(row["scopes"])
    )
