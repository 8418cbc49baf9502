"""Features that extend the plan of any pipeline, such as drafts, chunks, streams and moderation."""
