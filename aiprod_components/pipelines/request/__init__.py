"""Define the fields of requests, with their checks, warnings and stored form.

Start with `VideoRequest` in `video_request.py`, and its groups of fields in `mixins.py`.
"""
