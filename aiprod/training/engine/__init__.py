"""The training loop (`loop.py`) that all trainers share, with its checkpoints, optimizers and ranks."""
