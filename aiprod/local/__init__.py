"""The Python API: load a model in the caller's process, and make videos with it."""
