"""Divide a stage's work among several ranks, each a process with a GPU of its own."""
