"""Define the neural networks, and load them from their files.

`aiprod_v2/` is this project's own model (start with its `backbone.py`), `flow/` estimates optical flow, and `text/` handles prompts.
The modules beside them load weights, tile the VAE, and wrap helper models such as depth and pose estimators.
"""
