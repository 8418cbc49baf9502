"""Run a replica's calls: prepare them on the host, compute them in one thread, and finish them."""
