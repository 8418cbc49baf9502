"""Supervise a RayService from a pod beside it, and hand GPUs from the old Ray cluster to the new one during an upgrade.

Start at `loop.py`.
"""
