"""Talk to Ray's head node and Serve's controller, and route calls to replicas. Start with `cluster.py`.

Requests and jobs never wait for the head or the controller without a timeout.
"""
