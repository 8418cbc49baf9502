"""Compute or read how long each stage takes on a GPU."""
