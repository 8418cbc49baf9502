"""The CPU time of each feature through each interface, beside a bare call that does the same work."""
