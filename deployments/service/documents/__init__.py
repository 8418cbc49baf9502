"""Define the API's request and response objects, and build them from jobs and batches. Start with `videos.py`."""
