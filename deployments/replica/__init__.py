"""Run pipeline stages in a Serve replica: load weights, schedule calls on the GPU, cache results and report progress.

Start with `replica.py`, the adapter to Serve. `execution/` runs calls, beginning in `call_run.py`. `gpu/` manages GPU memory.
"""
