"""Generate the synthetic data that the miniature is trained on: moving shapes, with frames, audio and captions.

Start with `scenes`.
"""
