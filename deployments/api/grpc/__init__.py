"""Serve the gRPC API. Start with `servicer.py`; the messages are in `aiprod_client/video.proto`."""
