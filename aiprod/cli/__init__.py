"""Implement the `aiprod` command, with one package per subject. Start at `main.py`, which has the table of commands."""
