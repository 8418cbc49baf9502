"""a body -> its media, fetched and decoded -> a validated request and its plan. Nothing here stores anything."""
