"""What runs in Serve's proxy, before a request costs the ingress anything: admission control, and the sending of large files.

Every proxy imports this package when it starts: keep its imports small.
"""
