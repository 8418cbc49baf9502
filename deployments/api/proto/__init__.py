"""Hold the gRPC messages that are generated from video.proto, and convert them (`messages.py`)."""
