"""Run a Python program on null GPUs, and print what it has done there.

    python -m testbed.null_gpu --card 4090 .venv/bin/aiprod doctor --gpu
    python -m testbed.null_gpu --card T4 --count 2 script.py

Tests use `machine.environment_for` and `ledger.read_ledger`. `models.py` writes models of true size.
"""

import argparse
import subprocess
import sys
import tempfile
from pathlib import Path

from testbed.null_gpu.ledger import read_ledger
from testbed.null_gpu.machine import MODELS, PYTHON, environment_for


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--card", choices=MODELS, default="H100")
    parser.add_argument("--count", type=int, default=1)
    parser.add_argument("--mig", action="store_true", help="word a lack of memory as a MIG slice does")
    parser.add_argument("-m", dest="module", nargs=argparse.REMAINDER, help="a module, and its arguments")
    parser.add_argument("script", nargs=argparse.REMAINDER, help="a file, and its arguments")
    options = parser.parse_args()
    program = ["-m", *options.module] if options.module else options.script
    with tempfile.TemporaryDirectory() as folder:
        ledger = Path(folder, "ledger")
        environment = environment_for(options.card, ledger=ledger, count=options.count, is_mig=options.mig)
        ended = subprocess.run([*PYTHON, *program], env=environment, check=False)
        sys.stderr.write(f"{read_ledger(ledger) if ledger.exists() else 'the driver was not started'}\n")
    return ended.returncode


if __name__ == "__main__":
    sys.exit(main())
