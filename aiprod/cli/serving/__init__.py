"""Configure, start and administer a server."""
