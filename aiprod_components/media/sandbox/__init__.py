"""Decode uploads in a child process that has no rights. `client.py` starts it, and `child.py` is its program."""
