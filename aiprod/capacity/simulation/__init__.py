"""Simulate traffic on a cluster, event by event, with the server's own scheduling policy."""
