"""What the server itself costs: the real ingress, dispatchers and replicas, around stages that do no work."""
