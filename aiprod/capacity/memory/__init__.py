"""Compute whether a model's stages fit into GPU memory and RAM."""
