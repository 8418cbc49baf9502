"""Implement the commands that make, follow, save and compare videos, singly or in batches. Start at `generate.py`."""
