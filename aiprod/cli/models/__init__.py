"""Implement `aiprod pull`, `convert` and `calibrate`, and resolve the model names that all commands accept."""
