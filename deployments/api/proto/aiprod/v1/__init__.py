"""Hold version 1 of the gRPC API: `video.proto`, and the code that protoc generates from it."""
