"""Compare the memory that `aiprod fit` computes with what PyTorch's allocator gives out on this CPU; writes results/memory.json.

python -m benchmarks.sizing.memory [--model miniature] [--size 256x256] [--frames 33]

The request is made in two steps, with random weights where the family ships none. What the last stage takes to encode the file is left out.
"""

import sys

from aiprod.cli.videos.inprocess import family_for_planning, plan_request
from aiprod_client.settings import VideoSettings
from benchmarks.measuring import read_options, save
from testbed.instruments.allocator_memory import compare


def main() -> None:
    options = read_options(__doc__, model="miniature", size="256x256", frames=33)
    family = family_for_planning(options.model)
    settings = VideoSettings(model=options.model, size=options.size, num_frames=options.frames, num_inference_steps=2, seed=1)
    rows = list(compare(family, plan_request("a red ball rolls", settings, family=family).plan))
    for row in rows:
        sys.stdout.write(f"{row['stage']:14} {row['rehearsed'] / 1e6:9.1f} MB rehearsed {row['taken'] / 1e6:9.1f} MB taken\n")
    video = f"{options.model}, {options.size}, {options.frames} frames"
    save("memory", {"video": video, "steps": rows}, packages=("torch",))


if __name__ == "__main__":
    main()
