"""Estimate optical flow: RAFT, its published weights, and a refinement without weights."""
