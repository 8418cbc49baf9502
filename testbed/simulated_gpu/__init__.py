"""A simulated H100 under the real stages: what they send to the device only takes its computed time."""
