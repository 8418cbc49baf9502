"""Hold the Alembic revisions: one file for each change of the tables, numbered from the oldest."""
