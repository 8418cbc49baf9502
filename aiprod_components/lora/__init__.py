"""Find, check and read LoRA files, and apply them to a network of any architecture."""
