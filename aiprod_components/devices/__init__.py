"""Find out what this machine computes with: its GPU, cores and memory."""
