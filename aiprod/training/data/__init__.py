"""Clips of the user's own: folder or table -> rows -> checked clips in buckets -> latents and prompt embeds."""
