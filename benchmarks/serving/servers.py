"""Measure tiny videos, one request, many requests and videos beside a busy program, with one start of each server; writes all results.

Of `rush` it leaves out the traffic at random times and the whole pipelines on Ray Serve, and of `graph_overhead` the hops.

python -m benchmarks.serving.servers [--rounds 5 --forms pools,shared --videos 96 --alone 32 --idle 4 --each 8 --steps 30,8 --size 128]
"""

from contextlib import ExitStack

# Before the server's package makes waiting threads sleep, which would slow the one process.
import torch  # noqa: F401  # pyright: ignore[reportUnusedImport]

from benchmarks.measuring import read_options
from benchmarks.serving.busy_program import BusyProgram
from benchmarks.serving.forms import BOTH, compare
from benchmarks.serving.graph_overhead import OneRequest
from benchmarks.serving.rush import Rush
from benchmarks.serving.tiny_videos import TinyVideos


def main() -> None:
    options = read_options(__doc__, rounds=5, forms=BOTH, videos=96, alone=32, idle=4.0, each=8, steps="30,8", size=128)
    with ExitStack() as held:
        comparisons = (
            TinyVideos(videos=options.videos, alone=options.alone, idle=options.idle),  # before long videos have started the VAE encoder
            OneRequest(num_frames=33, size=f"{options.size}x{options.size}", steps=[int(each) for each in options.steps.split(",")]),
            Rush(held, each=options.each, seconds=0.0, side=options.size),
            BusyProgram(videos=6),
        )
        compare(comparisons, forms=options.forms, rounds=options.rounds)
    for comparison in comparisons:
        comparison.save()


if __name__ == "__main__":
    main()
