"""Decode uploads in a child process without privileges. `client.py` starts it, and `child.py` is its program."""
