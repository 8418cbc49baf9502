"""Train the parts of a tiny model that its default pipeline needs, as a user does."""

import subprocess
import sys
from collections.abc import Sequence
from pathlib import Path

PARTS = ("vae", "denoiser", "upsampler", "refiner")


def train_tiny(folder: Path, arguments: Sequence[str]) -> Path:
    """Train on a folder's `clips`, or resume, and return the model's folder."""
    command = ["train", "clips", "--new-model", "tiny", "--output", "model", *(f"--part={part}" for part in PARTS)]
    subprocess.run([Path(sys.executable).with_name("aiprod"), *command, *arguments], cwd=folder, check=True)
    return folder / "model"
