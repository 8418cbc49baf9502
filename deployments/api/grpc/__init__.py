"""Serve the gRPC API. Start with `servicer.py`; the messages are in `deployments.api.proto`."""
