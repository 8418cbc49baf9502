"""Apply admission control and send large files from inside Serve's proxy, before a request costs the ingress anything.
This layer is called the front. Start with `front.py`.

Every proxy imports this package when it starts: keep its imports small.
"""
