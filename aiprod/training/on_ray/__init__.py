"""Train with Ray Train, and prepare clips with Ray Data, for commands with `--workers`. Start with `train_workers`."""
