"""Measure the shipped weights on held-out seeds, and write the report."""
