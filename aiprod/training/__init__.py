"""Train models on clips of the user's own. `__main__`, `report` and `recipes/` are the entries to the miniature's `lab`."""
