"""Archive a trained model, two unfinished training runs and their results, all made by a checkout of a release.

    python -m tests.promises.training COMMIT

The release's commands write every file, at the true size of `--new-model tiny`. To make the archive
small, the numbers in the new model's large tensors are then replaced by a repeating pattern.
The release computes the expected results from these files.

    project/    clips/, model/, half-made/, runs/half-made/, runs/zorb/
    expected/   a video of each pipeline, and what the runs end with
    data/       the data folder with the finished LoRA
"""

import os
import shutil
import sys
import tarfile
from contextlib import chdir
from pathlib import Path
from tempfile import TemporaryDirectory
from unittest.mock import patch

import torch
from safetensors import safe_open
from safetensors.torch import load_file, save_file

from tests.promises.surface import RELEASED
from tests.support.commands import aiprod

ARCHIVE = "training.tar.xz"
HOME = "/home/user/project"  # stands for the project's folder in recipes
PERIOD = 251  # a prime, so that the rows of a matrix differ
STEPS = 4
INTERRUPTED_AT = 2
REQUESTS = {
    "two_stages": "--model model/ti2vid_two_stages --steps 3",
    "one_stage": "--model model/ti2vid_one_stage --steps 3 --image first.png",
    "distilled": "--model model/distilled",
    "keyframes": "--model model/keyframe_interpolation --steps 3 --keyframe 0=first.png --keyframe 8=first.png",
    "canny": "--model model/ic_lora --reference-video clips/0.mp4 --control canny --set keep_sound=false",
    "lora": "--model model/distilled --lora zorb",
}
DENOISER = "half-made/denoiser.safetensors"
LORA = "runs/zorb/zorb.safetensors"


def command(words):
    result = aiprod(*words.split())
    assert result.exit_code == 0, (result.output, result.exception)
    return result.output


def generate(request, file):
    command(f"generate ball --local {REQUESTS[request]} --frames 9 --seed 1 --arg video_crf=1 -o {file}")


def first_numbers(file):
    """Return the beginning of each tensor in a file of weights."""
    return {name: tensor.flatten()[:PERIOD].float().clone() for name, tensor in load_file(file).items()}


def _interrupt(words):
    """Run a command until it has saved the checkpoint of a step, and stop it as Ctrl-C does."""
    from aiprod.training.engine.loop import Loop

    save = Loop._save

    def save_and_stop(loop):
        save(loop)
        if loop.step == INTERRUPTED_AT:
            raise KeyboardInterrupt

    with patch.object(Loop, "_save", save_and_stop), patch(f"{Loop.__module__}.broadcast_decision", return_value=True):
        result = aiprod(*words.split())
    assert result.exit_code == 130, (result.output, result.exception)


def _repeat(value):
    """Make the large tensors in a nested value periodic, in place."""
    if isinstance(value, dict | list | tuple):
        for inner in value.values() if isinstance(value, dict) else value:
            _repeat(inner)
    elif torch.is_tensor(value) and value.is_floating_point() and value.numel() > PERIOD:
        pattern = value.flatten()[:: value.numel() // PERIOD]
        value.data.copy_(pattern[torch.arange(value.numel()) % PERIOD].view(value.shape))


def _shrink_weights(file):
    """Make weights periodic. Those that a few steps leave near zero are drawn: they would hide faults."""
    with safe_open(file, "pt") as opened:
        metadata = opened.metadata()
    tensors = {name: tensor.clone() for name, tensor in load_file(file).items()}
    for name, tensor in tensors.items():
        is_flat = tensor.ndim > 1 and tensor.abs().max() < 0.01
        if name == "std":  # of latents
            tensor.fill_(1)
        elif is_flat or name.startswith("linear"):
            tensor.normal_(std=0.02)
    _repeat(tensors)
    save_file(tensors, file, metadata=metadata)


def _write_clips():
    from PIL import Image

    from tests.support.aiprod.training.awkward import moving, tone, write

    for number in range(3):
        frames = moving(17, colour=240 - 60 * number)
        write(Path(f"clips/{number}.mp4"), frames, caption=f"a square, take {number}", samples=tone(0.1 * number, 1.2))
    Image.fromarray(moving(1)[0]).save("first.png")


def _train_model(kept):
    from aiprod.training.pretrain.parts import REQUIRED
    from tests.support.components.models.t5 import write_mt5

    Path("t5").mkdir()
    write_mt5(Path("t5"))
    batches = " ".join(f"{part}.batch=2 {part}.steps={STEPS if part == 'simple' else 1}" for part in REQUIRED)
    settings = f"size.width=64 size.height=64 size.num_frames=17 {batches} precision=float32 threads=1"
    command(f"train clips --new-model tiny --output half-made --part vae text_encoder=t5 {settings}")
    _shrink_weights(vae := "runs/half-made/vae/weights/vae.safetensors")
    shutil.copy(vae, "half-made")
    _interrupt("train runs/half-made")
    checkpoint = torch.load(file := "runs/half-made/simple/checkpoint.pt")
    _repeat(checkpoint)
    torch.save(checkpoint, file)
    for older in Path(file).parent.glob("checkpoint-*.pt"):
        older.unlink()
    shutil.copytree(".", kept / "project", ignore=shutil.ignore_patterns("t5"))

    command("train runs/half-made --part simple")
    save_file(first_numbers(DENOISER), kept / "expected/denoiser.safetensors")
    command("train runs/half-made")
    for file in sorted(Path("half-made").rename("model").rglob("*.safetensors")):
        if file.stem != "vae":
            _shrink_weights(file)
    shutil.copytree("model", kept / "project/model")


def _train_lora(kept):
    size = "size.width=32 size.height=32 size.num_frames=9"
    settings = f"{size} batch=1 rank=1 learning_rate=0.05 samples.count=0 precision=float32 threads=1"
    _interrupt(f"train clips --model model --trigger zorb --steps {STEPS} {settings}")
    shutil.copytree("runs/zorb", kept / "project/runs/zorb")
    command("train runs/zorb")
    save_file(first_numbers(LORA), kept / "expected/zorb.safetensors")


def _pack(kept, archive):
    def without_owner(entry):
        return entry.replace(uid=0, gid=0, uname="", gname="", deep=False)

    here = os.fsencode(Path.cwd())
    for file in filter(Path.is_file, kept.rglob("*")):
        if here in (content := file.read_bytes()):
            file.write_text(content.replace(here, HOME.encode()).decode())  # fails unless it is text
    with tarfile.open(archive, "w:xz", preset=3) as packed:
        for folder in sorted(kept.iterdir()):
            packed.add(folder, folder.name, filter=without_owner)


def write(commit):
    with TemporaryDirectory() as folder:
        kept, project, cache = (Path(folder, name) for name in ("kept", "project", "cache"))
        (kept / "expected").mkdir(parents=True)
        project.mkdir()
        os.environ.update(AIPROD_DATA=str(kept / "data"), XDG_CACHE_HOME=str(cache))
        with chdir(project):
            _write_clips()
            _train_model(kept)
            _train_lora(kept)
            for request in REQUESTS:
                generate(request, kept / f"expected/{request}.mp4")
            _pack(kept, RELEASED / commit / ARCHIVE)


if __name__ == "__main__":
    write(*sys.argv[1:])
