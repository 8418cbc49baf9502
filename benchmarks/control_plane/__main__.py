"""python -m benchmarks.control_plane costs|queue|history|tenants|load|soak|routing|overload [--help]"""

import os
import sys
from importlib import import_module

from aiprod.cli.serving.local_server import private_cluster_environment
from benchmarks.measuring import ROOT

if sys.argv[1:2] not in (["costs"], ["queue"], ["history"], ["tenants"], ["load"], ["soak"], ["routing"], ["overload"]):
    sys.exit(f"usage: {__doc__}")
os.environ.update(private_cluster_environment() | {"PYTHONPATH": str(ROOT)})  # Ray reads it when it is imported
import_module(f"{__package__}.{sys.argv.pop(1)}").main()
