"""Batches: a file of requests -> a few jobs at a time, which yield to all others -> files of results.

feeder.py    the part of every dispatcher that starts what is due, collects ends, and ends the batch
lines.py     the file of requests, read a few lines at a time
intake.py    a line gets a job, is refused or is deferred, or its whole batch waits
pauses.py    how long a batch, a line and a host of media are left alone
results.py   what became of each line, and the files that say so
erasure.py   take an end user's lines out of all of these
fair_queue.py     the order in which a feeder works on the batches of several tenants

The rows are in `jobs/batches.py` and `jobs/files.py`, the API in `service/batches.py`.
"""
