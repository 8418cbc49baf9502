"""The `aiprod` command, with a package for each subject. `main.py` has the table of commands."""
