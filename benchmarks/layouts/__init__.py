"""The planner's layouts beside whole replicas, on a real Serve cluster with simulated GPUs."""
