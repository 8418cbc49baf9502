"""Pretrain a new AIPROD v2 model on captioned clips (`aiprod train --new-model`), into a folder that can be served.

A model is trained as a series of parts, such as the VAE and the denoiser's five phases; `parts` lists them. Clips are cut into
spans of the model's length (`footage`). `planner` decides what is left to train, and `run` trains it. Start with `parts`.
"""
