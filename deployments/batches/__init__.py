"""Run batches: turn a file of requests into jobs of the lowest priority, a few at a time, and write files of results.

feeder.py    start here: runs in every dispatcher, creates jobs, collects their results, and ends the batch
lines.py     reads the file of requests, a few lines at a time
intake.py    gives a line its job, or refuses or defers it, or pauses its whole batch
pauses.py    computes the backoff of a batch, a line or a media host
results.py   builds each line's result, and the output and error files
erasure.py   erases an end user's lines from all of these
fair_queue.py     shares the feeder's time among tenants

The rows are in `jobs/batches.py` and `jobs/files.py`, the API in `service/batches.py`.
"""
