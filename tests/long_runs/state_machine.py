"""Run the state machine with one seed after the other, and print the actions of each run that violates an invariant.

python -m tests.long_runs.state_machine --minutes 60
python -m tests.long_runs.state_machine --seeds 17 17 17 --databases postgresql
"""

# ruff: noqa: T201

import argparse
import gc
import logging
import sys
import time
from collections import Counter
from contextlib import ExitStack
from itertools import count
from pathlib import Path
from tempfile import TemporaryDirectory

from testbed.servers.postgres import find_programs, running_postgres
from tests.support.state_machine.machine import run_machine
from tests.support.surroundings import settle

DATABASES = ("sqlite", "postgresql")


def read_options():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("--minutes", type=float, default=60.0)
    parser.add_argument("--first-seed", type=int, default=0)
    parser.add_argument("--seeds", type=int, nargs="+", help="run only these")
    parser.add_argument("--databases", nargs="+", choices=DATABASES, default=DATABASES)
    options = parser.parse_args()
    if "postgresql" in options.databases and find_programs() is None:
        parser.error("PostgreSQL is not installed; install it, or pass --databases sqlite")
    return options


def main():
    options = read_options()
    settle()
    logging.disable(logging.WARNING)
    gc.freeze()
    counts = Counter()
    failed = []
    end = time.monotonic() + 60 * options.minutes
    runs = ((seed, database) for seed in options.seeds or count(options.first_seed) for database in options.databases)
    with ExitStack() as stack:
        if "postgresql" in options.databases:
            postgres = stack.enter_context(running_postgres(find_programs(), max_connections="300"))
        for number, (seed, database) in enumerate(runs):
            url = postgres.create_schema(f"run_{number}") if database == "postgresql" else None
            with TemporaryDirectory(ignore_cleanup_errors=True) as folder:
                outcome = run_machine(seed, Path(folder), url)
            gc.collect()  # which ends the threads of its replicas
            counts.update(outcome.counts, runs=1, actions=len(outcome.actions))
            if outcome.violations:
                failed.append(f"{seed} on {database}")
                print(f"{database}, {outcome}", flush=True)
            if time.monotonic() > end:
                break
    for name, number in sorted(counts.items()):
        print(f"{number:8} {name}")
    print(f"failed seeds: {', '.join(failed) or 'none'}")
    return bool(failed)


if __name__ == "__main__":
    sys.exit(main())
