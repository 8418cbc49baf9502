"""Kill the training of a new model at random moments. It must end with the weights of an undisturbed run, and make a video.

python -m tests.long_runs.killed_training [--kills 20 --seed 0]
"""

import os
import random
import subprocess
import sys
import tempfile
import time
from argparse import ArgumentParser
from pathlib import Path

from aiprod.training.pretrain.parts import REQUIRED
from tests.support.aiprod.training.new_models import SIZE, write_footage
from tests.support.components.models.t5 import write_mt5

AIPROD = [sys.executable, "-m", "aiprod.cli.main"]
TRAIN = [
    *AIPROD,
    *("train", "clips", "--new-model", "tiny", "--steps", "4", "text_encoder=./t5", "precision=float32"),
    "save_every_seconds=0.01",  # so that many kills hit a checkpoint
    *(f"size.{name}={value}" for name, value in SIZE.items()),
    *(f"{part}.batch=2" for part in REQUIRED),
]


def count_ended():
    return sum(Path("runs/killed", part, "result.json").exists() for part in REQUIRED)


def kill_soon(*, after_parts, seconds):
    """Start the run, and kill it some seconds after so many parts have ended, once it has begun to write."""
    clips = Path("runs/killed/data.jsonl")  # which each start writes
    began = time.time()
    with subprocess.Popen([*TRAIN, "--output", "killed"], stdout=subprocess.DEVNULL) as run:
        while run.poll() is None and not (clips.exists() and clips.stat().st_mtime > began and count_ended() >= after_parts):
            time.sleep(0.02)
        time.sleep(seconds)
        run.kill()
    assert run.returncode == -9, f"the run ended by itself, with {run.returncode}"


def weights_in(folder):
    return {file.relative_to(folder): file.read_bytes() for file in Path(folder).rglob("*.safetensors")}


def main():
    parser = ArgumentParser(description=__doc__)
    parser.add_argument("--kills", type=int, default=20)
    parser.add_argument("--seed", type=int, default=0)
    options = parser.parse_args()
    rng = random.Random(options.seed)
    with tempfile.TemporaryDirectory() as scratch:
        os.chdir(scratch)
        os.environ.update(XDG_CACHE_HOME=f"{scratch}/cache", AIPROD_DATA=f"{scratch}/data")
        write_footage(Path("clips"))
        Path("t5").mkdir()
        write_mt5(Path("t5"))
        for parts in sorted(rng.choices(range(len(REQUIRED)), k=options.kills)):
            kill_soon(after_parts=parts, seconds=rng.uniform(0, 2))
            sys.stdout.write(f"killed after {count_ended()} parts\n")
        for name in ("killed", "undisturbed"):
            subprocess.run([*TRAIN, "--output", name], check=True)
        killed = weights_in("killed")
        different = [name for name, data in weights_in("undisturbed").items() if killed[name] != data]
        assert killed and not different, different
        subprocess.run([*AIPROD, "generate", "a street", "--local", "--model", "killed/distilled", "-o", "made.mp4"], check=True)


if __name__ == "__main__":
    main()
