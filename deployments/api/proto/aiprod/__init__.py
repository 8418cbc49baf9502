"""Mirror the protobuf package `aiprod`. Its messages are in `v1`."""
