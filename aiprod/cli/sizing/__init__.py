"""Work out the GPU memory and the replicas that a workload needs."""
