"""Plan how many replicas a traffic needs, what they cost, and what breaks first, by simulating it."""

import aiprod_components as aiprod_components  # sets OpenMP's defaults before torch is loaded
