"""Everything that needs neither Ray nor a server."""

import logging
import os

# A thread that waits for its siblings by spinning takes the core that they wait for, as soon as
# any other process computes. OpenMP reads this when torch is loaded, so every package that may
# load torch imports this one first.
os.environ.setdefault("OMP_WAIT_POLICY", "PASSIVE")

# diffusers imports xFormers wherever it is installed, and a build for another torch would warn in
# every process. Attention then does not use it, and `aiprod doctor` names the mismatch.
logging.getLogger("xformers").setLevel(logging.ERROR)
