"""The fields of requests, with their checks, warnings and stored form."""
