"""Name, fetch and convert models."""
