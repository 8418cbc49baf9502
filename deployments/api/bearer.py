"""Read the API key from `authorization`, which is a header in HTTP and metadata in gRPC."""


def bearer_key(authorization: str | None) -> str | None:
    kind, _, key = (authorization or "").partition(" ")
    return key.strip() if kind.lower() == "bearer" else None
