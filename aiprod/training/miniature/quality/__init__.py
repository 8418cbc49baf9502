"""Measure the miniature's shipped weights on held-out scenes, and write the quality report. Start with `report`."""
