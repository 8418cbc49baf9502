"""Make many jobs with a small result cache and a short retention, and check that the disk does not grow.

python -m tests.long_runs.flat_disk --jobs 20000
python -m tests.long_runs.flat_disk --jobs 500 --retention-seconds 2 --sweep-seconds 1

The server is that of the state machine, on SQLite. It prints the largest sizes during each tenth of the jobs.
Analytics keep their rows for `analytics.kept_days`, lists the ids of deleted jobs for a week, and the clearing its notes for
an hour, so these tables are counted apart.
SQLite's files include the spare one, which grows with the database up to 64 MiB.
Run it on a quiet machine: the disk holds the jobs of one retention, so more speed looks like growth.
"""

# ruff: noqa: T201

import argparse
import asyncio
import logging
import sys
import time
from collections import Counter
from pathlib import Path
from tempfile import TemporaryDirectory

from sqlalchemy import text

from deployments.dispatcher.maintenance import SWEEP_SECONDS
from tests.support.bodies import image_url, picture
from tests.support.state_machine.invariants import nothing_is_left
from tests.support.state_machine.server import TENANTS, traced_server
from tests.support.surroundings import settle

CLIENTS = 6
CACHE_BYTES = 200_000
GROWTH = 1.5  # that the second half may have over the first: what is stored follows the machine's speed
FLAT = ("files", "store_bytes", "cache_bytes", "database_bytes")
COLUMNS = (*FLAT, "history_bytes", "sqlite_file_bytes")
# Of each ten jobs, three have these fields.
KINDS = {0: {"draft": True}, 1: {"stream": True, "num_frames": 37}, 2: {"input_reference": image_url(picture())}}
TABLE_BYTES = text("SELECT tbl_name, pgsize FROM dbstat('main', 1) JOIN sqlite_master USING (name)")


def measure(server):
    files = server.stored_files()
    sizes = Counter(files=len(files), store_bytes=sum(files.values()))
    sizes["cache_bytes"] = sum(size for key, size in files.items() if key.startswith("steps/"))
    for table, size in server.read(TABLE_BYTES):
        sizes["history_bytes" if table.startswith(("ended_", "deleted_", "leftovers")) else "database_bytes"] += size
    sizes["sqlite_file_bytes"] = sum(file.stat().st_size for file in server.api.args.folder.glob("jobs.sqlite*"))
    return sizes


async def make_videos(server, numbers):
    for number in numbers:
        body = {"prompt": f"a red ball {number}", "pipeline": "ti2vid_one_stage", "size": "64x64", "num_frames": 13}
        body |= {"num_inference_steps": 2, **KINDS.get(number % 10, {})}
        answer = await server.http[TENANTS[number % len(TENANTS)]].post("/v1/videos/sync", json=body)
        assert answer.is_success, answer.text


async def measure_peaks(server, numbers, *, every):
    """Make these videos, and return the largest sizes meanwhile."""
    peaks = Counter()
    clients = asyncio.gather(*(make_videos(server, numbers) for _ in range(CLIENTS)))
    while not clients.done():
        await asyncio.wait([clients], timeout=every)
        peaks |= measure(server)
    await clients
    return peaks


def print_row(label, cells):
    print(f"{label:>8}", *(f"{cell:>17}" for cell in cells), flush=True)


async def find_growth(folder, options):
    """Return a sentence for everything that has grown, or is left after the retention."""
    hours = options.retention_seconds / 3600
    pauses = {"dispatcher.maintenance": {"SWEEP_SECONDS": options.sweep_seconds}}
    settings = {"retention_hours": hours, "draft_hours": hours, "cache": {"max_bytes": CACHE_BYTES}}
    halves = [Counter(), Counter()]
    async with traced_server(folder, pauses=pauses, **settings) as server:
        began = time.process_time()
        print_row("jobs", COLUMNS)
        for tenth in range(10):
            numbers = range(options.jobs * tenth // 10, options.jobs * (tenth + 1) // 10)
            peaks = await measure_peaks(server, iter(numbers), every=max(options.sweep_seconds / 6, 0.5))
            halves[tenth // 5] |= peaks
            print_row(numbers.stop, [peaks[name] for name in COLUMNS])
        await asyncio.sleep(options.retention_seconds)
        for _ in range(10):
            await asyncio.sleep(options.sweep_seconds)
            if not (left := list(nothing_is_left(server))):
                break
        at_rest = measure(server)
        print_row("at rest", [at_rest[name] for name in COLUMNS])
        print(f"{1000 * (time.process_time() - began) / options.jobs:.0f} ms of CPU a job")
    first, second = halves
    return left + [f"{name} grew from {first[name]} to {second[name]}" for name in FLAT if second[name] > GROWTH * first[name]]


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("--jobs", type=int, default=20_000)
    parser.add_argument("--retention-seconds", type=float, default=60.0)
    parser.add_argument("--sweep-seconds", type=float, default=SWEEP_SECONDS)
    options = parser.parse_args()
    settle()
    logging.disable(logging.INFO)
    with TemporaryDirectory() as folder:
        found = asyncio.run(find_growth(Path(folder), options))
    print("\n".join(found) or "the disk stays flat")
    return bool(found)


if __name__ == "__main__":
    sys.exit(main())
