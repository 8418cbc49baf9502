"""Run a file, or with -m a module, as Python does, with the null GPU's numbers in the main thread too."""

import runpy
import sys

from testbed.null_gpu.numbers import Numbers

if __name__ == "__main__":
    is_module = sys.argv[1] == "-m"
    sys.argv = sys.argv[2:] if is_module else sys.argv[1:]
    with Numbers():
        if is_module:
            runpy.run_module(sys.argv[0], run_name="__main__", alter_sys=True)
        else:
            runpy.run_path(sys.argv[0], run_name="__main__")
