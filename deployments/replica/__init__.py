"""A replica of a stage: runs calls, keeps their results, reports progress."""
