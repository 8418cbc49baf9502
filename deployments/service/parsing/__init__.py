"""Turn a request's body into a validated request and its plan, fetching and decoding its media. Nothing here stores anything.

Start with `request_reader.py`.
"""
