"""Write and check the kustomize overlay of a planned layout. This needs no cluster."""
