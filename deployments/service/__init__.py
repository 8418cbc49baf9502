"""What clients can do, whichever way they come: by HTTP, by gRPC, or with the lines of a batch."""
