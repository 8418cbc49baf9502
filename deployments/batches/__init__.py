"""Batches: a file of requests -> a few jobs at a time, which yield to all others -> files of results.

lines.py     the file of requests: stored in one form, and read a few lines at a time
results.py   what became of each line, and the files that say so
feeder.py    the part of every dispatcher that creates the jobs, collects their ends, and ends the batch
turns.py     the order in which a feeder works on the batches of several tenants
places.py    the share of a stage that these jobs may take

The rows are in `jobs/batches.py` and `jobs/files.py`, the API in `service/batches.py`.
"""
