"""Implement `aiprod serve` (start at `serve.py`), and the commands that administer a server."""
