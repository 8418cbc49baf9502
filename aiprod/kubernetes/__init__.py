"""Run the server on Kubernetes with KubeRay: write an overlay, apply it, and supervise upgrades."""
