"""Apply manifests to a Kubernetes cluster, and read the state of its RayService."""
