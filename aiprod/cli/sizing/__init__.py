"""Implement `aiprod fit` and `aiprod capacity`, which estimate the GPU memory and the replicas that a workload needs."""
