"""Decide whose work runs next. Start with `queue.py` (which job is claimed) and `policy.py` (which call gets the GPU)."""
