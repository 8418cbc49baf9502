"""Read the API key from HTTP's header or gRPC's metadata `authorization`."""


def bearer_key(authorization: str | None) -> str | None:
    kind, _, key = (authorization or "").partition(" ")
    return key.strip() if kind.lower() == "bearer" else None
