"""Compare the memory that `aiprod fit` computes for a model of diffusers with the peak of a process; writes results/process_memory.json.

python -m benchmarks.sizing.process_memory [--model wan2.1-1.3b] [--size 320x192] [--frames 17]

The networks have their published widths and zeros for weights, and compute in float32. The transformer has two blocks, which take as much
beside their weights as all. Compared is what denoiser and decoder take beside their weights, each in a child process. Linux only.
The decoder, which is far slower, makes five frames with half of each side.
"""

import sys
from pathlib import Path
from tempfile import TemporaryDirectory

from benchmarks.measuring import read_options, save
from testbed.instruments.process_memory import compare
from testbed.models.tiny_diffusers import write_model
from testbed.models.true_sizes import write_true_model


def main() -> None:
    options = read_options(__doc__, model="wan2.1-1.3b", size="320x192", frames=17)
    width, height = map(int, options.size.split("x"))
    with TemporaryDirectory() as scratch:
        folder = write_true_model(
            options.model, Path(scratch, "true"), tiny=lambda name: write_model(name, Path(scratch, name)), num_layers=2
        )
        rows = [
            compare(folder, "denoiser", width=width, height=height, num_frames=options.frames),
            compare(folder, "vae_decoder", width=width // 2, height=height // 2, num_frames=5),
        ]
    for row in rows:
        sys.stdout.write(f"{row['stage']:14} {row['rehearsed'] / 1e6:9.1f} MB rehearsed {row['taken'] / 1e6:9.1f} MB taken\n")
    save("process_memory", {"model": options.model, "steps": rows}, packages=("torch", "diffusers"))


if __name__ == "__main__":
    main()
