"""Everything that needs neither Ray nor a server."""

import logging
import os
import sys

# A thread that waits for its siblings by spinning takes the core that they wait for, as soon as
# any other process computes. OpenMP reads this when torch is loaded, so every package that may
# load torch imports this one first.
os.environ.setdefault("OMP_WAIT_POLICY", "PASSIVE")

# torch sends some small products on a GPU to Triton, and fails where that finds no C compiler.
# It reads the variable when it is loaded, which a user's program or Ray Train may have done already.
if os.environ.setdefault("TORCH_DISABLE_NATIVE_JIT", "1") == "1" and (native := sys.modules.get("torch.backends.python_native")):
    native.triton.enabled = False  # pyright: ignore[reportAttributeAccessIssue]

# diffusers imports xFormers wherever it is installed, and a build for another torch would warn in
# every process. Attention then does not use it, and `aiprod doctor` names the mismatch.
logging.getLogger("xformers").setLevel(logging.ERROR)
