"""Define the training objectives of AIPROD's own architecture: each is a network with its loss.

Start with `base.py`. Each objective takes its batches from a source (`sources.py`).
"""
