"""Define the messages between dispatchers and replicas.

An order asks a stage to run one step (`orders.py`). The result comes back in an envelope (`envelope.py`). Replicas
also publish the fingerprints of their weights (`weights.py`).
"""
