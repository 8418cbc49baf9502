"""The HTTP API: routes, their OpenAPI document, and errors as answers."""
