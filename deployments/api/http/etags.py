"""Check an ETag against `if-none-match` (RFC 9110, 13.1.2)."""

import re

TAG = re.compile(r'"[^"]*"')


def is_known(tag: str, *, if_none_match: str | None) -> bool:
    """Return whether the client has this version. The header lists tags, weak ones too, or is `*` for any."""
    named = (if_none_match or "").strip()
    return named == "*" or tag in TAG.findall(named)
