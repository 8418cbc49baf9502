"""Serve the pipelines on Ray Serve: the HTTP and gRPC API, the job queue, the dispatchers, and the stages' replicas.

Start with `graph.py`, which builds the applications that serve_config.yaml names.
"""

import aiprod_components as aiprod_components  # importing it sets OpenMP's defaults, which must happen before torch is loaded
