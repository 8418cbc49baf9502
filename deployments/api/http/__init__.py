"""Serve the HTTP API: its routes, their OpenAPI document, and error responses. Start with `app.py` and `video_routes.py`."""
