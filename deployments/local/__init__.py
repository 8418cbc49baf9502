"""Start a Ray cluster on this machine alone, for `aiprod serve`."""
