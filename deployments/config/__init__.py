"""Define and check serve_config.yaml. Start with `settings.py` for the schema, and `serve_config.py` for loading and checks."""
