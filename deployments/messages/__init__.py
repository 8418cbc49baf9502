"""Define the messages between dispatchers and replicas: orders (`orders.py`), results (`envelope.py`) and weight fingerprints."""
