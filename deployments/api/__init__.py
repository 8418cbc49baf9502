"""Receive HTTP and gRPC requests, store them as jobs, and send the responses.

Start with `ingress.py`, the Serve deployment. `http/` and `grpc/` translate the two protocols into calls of
`deployments.service`. `front/` runs ahead of the ingress, in Serve's proxy.
"""
