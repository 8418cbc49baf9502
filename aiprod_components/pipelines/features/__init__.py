"""Add features to the plan of any pipeline: long videos in chunks, drafts, streams, moderation and step skipping.

Start with `chunks.py`, which adds the calls of stage 1 and stage 2 for most pipelines.
"""
