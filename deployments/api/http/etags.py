"""Check an ETag against `if-none-match` (RFC 9110, 13.1.2)."""

import re

TAG = re.compile(r'"[^"]*"')  # one quoted ETag; a weak tag's `W/` stays outside the match


def matches_etag(tag: str, *, if_none_match: str | None) -> bool:
    """Return whether the client already has the version with the ETag `tag`.

    The header is a list of ETags, of which weak ones match too, or `*`, which matches any version.
    """
    named = (if_none_match or "").strip()
    return named == "*" or tag in TAG.findall(named)
