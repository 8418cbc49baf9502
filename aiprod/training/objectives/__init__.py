"""The objectives that train the networks of AIPROD v2. Each takes its clips from a source (`sources.py`)."""
