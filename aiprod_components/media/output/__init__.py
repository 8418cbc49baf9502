"""Encode and check finished videos, with their thumbnails and previews."""
