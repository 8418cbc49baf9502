"""requests over HTTP -> plans walked over Ray Serve deployments: the only package that knows Ray and FastAPI"""

import aiprod_components as aiprod_components  # sets OpenMP's defaults before torch is loaded
