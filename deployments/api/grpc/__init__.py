"""The gRPC API. Its messages are in `deployments.api.proto`."""
