"""Report what a machine has and lacks: `aiprod doctor`."""
