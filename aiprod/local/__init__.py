"""Implement the Python API, which loads a model in the caller's process and makes videos with it. Start at `generator.py`."""
