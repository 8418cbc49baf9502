"""Open a server's storage: the job database, the artifact store for files, and the secret that keys are derived from.

Start with `stores.py`, then `artifacts.py`.
"""
