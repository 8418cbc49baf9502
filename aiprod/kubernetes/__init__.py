"""Run the server on Kubernetes with KubeRay; this is the code behind `aiprod k8s`.

`overlay/` writes and checks the kustomize overlay, `cluster/` applies it and reads its status, and `supervisor/` manages upgrades.
"""
