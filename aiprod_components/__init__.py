"""Provide the inference code that needs neither Ray nor a server.

Start with `plan.py`: a pipeline (`pipelines/`) turns a request into a plan of calls (`calls/`), and stages (`stages/`)
compute them. `families/` describes a served model, and `architectures/` holds the code for each kind of model.
"""

import logging
import os
import sys

# An OpenMP thread that busy-waits takes the core from the threads that it waits for, as soon as another process
# computes too. OpenMP reads this variable when torch is imported, so every package that may import torch imports this
# package first.
os.environ.setdefault("OMP_WAIT_POLICY", "PASSIVE")

# On a GPU, torch runs some small matrix products in Triton, which fails without a C compiler, so turn that off. torch
# reads this variable at import. A user's program or Ray Train may have imported torch already, so torch's switch is
# also set directly.
_is_jit_disabled = os.environ.setdefault("TORCH_DISABLE_NATIVE_JIT", "1") == "1"
if _is_jit_disabled and (native := sys.modules.get("torch.backends.python_native")):
    native.triton.enabled = False  # pyright: ignore[reportAttributeAccessIssue]

# Silence xFormers' warnings. diffusers imports xFormers wherever it is installed, and a build for another torch
# version would warn in every process. Our attention does not use such a build, and `aiprod doctor` reports the
# mismatch.
logging.getLogger("xformers").setLevel(logging.ERROR)
