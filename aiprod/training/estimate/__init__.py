"""Estimate the time, memory and disk that pretraining a new model needs, and adapt its recipe to a GPU.

`networks` counts the cost of each network, `steps` that of a training step, and `needs` that of a run. Start with `plan`.
"""
