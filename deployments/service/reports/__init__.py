"""Report on jobs and the cluster: usage, estimates, timelines and the live graph."""
