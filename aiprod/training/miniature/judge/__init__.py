"""Read from a video what it shows of the procedural world."""
