"""Provide the inference code that needs neither Ray nor a server.

Start with `plan.py`: a pipeline (`pipelines/`) turns a request into a plan of calls (`calls/`), and stages (`stages/`)
compute them. `families/` describes a served model, and `architectures/` holds the code for each kind of model.
"""

import logging
import os
import sys

# Make idle OpenMP threads sleep. By default they busy-wait. If another process computes too, the waiting threads then
# take cores away from the threads that still work. OpenMP reads this variable when torch is imported, so each of our
# packages that may import torch imports this package first.
os.environ.setdefault("OMP_WAIT_POLICY", "PASSIVE")

# On a GPU, torch runs some small matrix products in Triton, which fails without a C compiler. This variable turns that
# off, but torch reads it only at import. A user's program or Ray Train may have imported torch already. In that case,
# the switch is set directly in torch's module.
_is_jit_disabled = os.environ.setdefault("TORCH_DISABLE_NATIVE_JIT", "1") == "1"
if _is_jit_disabled and (native := sys.modules.get("torch.backends.python_native")):
    native.triton.enabled = False  # pyright: ignore[reportAttributeAccessIssue]

# Silence xFormers' warnings. diffusers imports xFormers whenever it is installed. If it was built for another version
# of torch, it warns in every process. The warning is not needed: our attention code does not use a mismatched xFormers,
# and `aiprod doctor` reports the mismatch.
logging.getLogger("xformers").setLevel(logging.ERROR)
