"""Train a model on clips of the user's own: recipe -> plan -> cached clips -> steps -> a checked LoRA, known to the server at once."""
