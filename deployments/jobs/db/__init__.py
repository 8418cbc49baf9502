"""Connect to the job database, SQLite or PostgreSQL, and run transactions on it."""
