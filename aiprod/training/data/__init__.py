"""Prepare the user's clips for training.

`rows` reads a folder or table, `check` validates each clip, `buckets` chooses its size, and `cache` stores its latents and
prompt embeddings. Other modules split long videos into clips, and write or translate captions.
"""
