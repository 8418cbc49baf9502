"""Implement the operations that clients can call, whether by HTTP, by gRPC, by a Serve handle or from the lines of a batch.

Start with `videos.py`, which has the operations on videos, and `intake.py`, which turns a request into a job.
"""
