"""Autoscale stage deployments by the seconds of work that queued and running ("live") jobs still need.

Dispatchers estimate that work for each stage (`demand.py`), and publish it in Ray's key-value store (`publisher.py`, `live_work.py`).
Serve's controller reads it and sets each stage's replica count (`policy.py`), within a fixed number of GPUs (`board.py`, `division.py`).

Configs name `deployments.autoscaling:WorkPolicy`. Serve pickles that class by value for its controller, so it must stay picklable.
"""

from deployments.autoscaling.policy import WorkPolicy

__all__ = ["WorkPolicy"]
