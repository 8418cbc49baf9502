"""Simulate traffic on a cluster, event by event, with the server's own scheduling policy.

`model.py` defines the queueing model, and `simulator.py` runs it.
"""
