"""Check an ETag against the request header `if-none-match` (RFC 9110, 13.1.2)."""

import re

TAG = re.compile(r'"[^"]*"')  # one quoted ETag; a weak tag's `W/` stays outside the match


def matches_etag(tag: str, *, if_none_match: str | None) -> bool:
    """Return whether the client already has the version with the ETag `tag`.

    The header is either a list of ETags, or `*`, which matches any version.
    A weak ETag matches too: the header `W/"abc"` matches the tag `"abc"`.
    """
    header = (if_none_match or "").strip()
    return header == "*" or tag in TAG.findall(header)
