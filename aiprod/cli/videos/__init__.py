"""Ask for videos, singly or in batches, and follow, save and compare them."""
