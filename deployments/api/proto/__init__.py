"""Convert the gRPC messages (`messages.py`). `aiprod_client` has video.proto and the code that is generated from it."""
