"""Wan on AIPROD beside SGLang and plain diffusers; `__main__.py` says what is measured."""
