"""Importing this module puts the process's replica on the simulated GPU in $SIMULATED_CARD.

A replica imports it before it chooses its device, because `AIPROD_ARCHITECTURE` names the record here.
"""

import os
from contextlib import ExitStack
from pathlib import Path

from aiprod_components.architectures import ARCHITECTURES
from benchmarks.idle_gpus.workloads import footage_of
from testbed.simulated_gpu.replica import on_simulated_gpu
from testbed.simulated_gpu.timeline import Timeline

ARCHITECTURE = next(iter(ARCHITECTURES.values()))  # it is asked first anyway, so no family changes

_for_good = ExitStack()
_for_good.enter_context(on_simulated_gpu(Timeline(Path(os.environ["SIMULATED_CARD"])), footage_of))
