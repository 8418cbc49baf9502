"""Moderate prompts, uploads and generated frames for all model families. Start with `moderator.py`, the Serve deployment."""
