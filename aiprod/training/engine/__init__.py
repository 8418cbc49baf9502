"""Provide the training loop that all trainers use, with its checkpoints, optimizers and distributed ranks. Start with `loop`."""
