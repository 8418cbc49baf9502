"""Size a deployment: whether a model fits, where its stages run, how many replicas some traffic needs, and what they cost.

`memory/` and `rehearsal/` compute GPU memory (`aiprod fit`), and `timing/` gives the stages' times. `layouts/` assigns stages to GPUs;
start at `layouts/planner.py`. `plan.py` finds the replicas that meet a latency goal (`aiprod capacity`), using `simulation/`.
"""

import aiprod_components as aiprod_components  # sets OpenMP's defaults before torch is loaded
