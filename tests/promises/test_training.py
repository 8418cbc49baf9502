"""Use the model folder that each release trained, and resume its runs, by the commands alone.

`training.py` says how the release wrote them. The videos are noise.
"""

import shutil
import tarfile
from pathlib import Path

import av
import numpy as np
import pytest
import torch
from safetensors.torch import load_file

from tests.promises.surface import RELEASED
from tests.promises.training import ARCHIVE, DENOISER, HOME, LORA, REQUESTS, command, first_numbers, generate


@pytest.fixture(scope="module", params=sorted(path.parent.name for path in RELEASED.glob(f"*/{ARCHIVE}")))
def released(request, tmp_path_factory):
    folder = tmp_path_factory.mktemp("released")
    with tarfile.open(RELEASED / request.param / ARCHIVE) as archive:
        archive.extractall(folder, filter="data")
    yield folder
    shutil.rmtree(folder)


@pytest.fixture
def project(released, tmp_path, monkeypatch):
    """Work in a copy of the project, as if its runs had begun there."""
    folder = shutil.copytree(released / "project", tmp_path / "project")
    for recipe in folder.glob("runs/*/recipe.yaml"):
        recipe.write_text(recipe.read_text().replace(HOME, str(folder)))
    monkeypatch.setenv("AIPROD_DATA", str(tmp_path / "data"))
    monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path / "cache"))
    monkeypatch.chdir(folder)
    return folder


def decoded(file, kind):
    with av.open(str(file)) as video:
        return np.concatenate([frame.to_ndarray().ravel() for frame in video.decode(**{kind: 0})]).astype(float)


def relative_error(made, expected):
    return np.sqrt(np.mean((made - expected) ** 2)) / expected.std()


@pytest.mark.parametrize("asked", REQUESTS)
def test_a_trained_model_makes_the_video_that_it_made(asked, released, tmp_path, monkeypatch):
    monkeypatch.setenv("AIPROD_DATA", str(released / "data"))
    monkeypatch.chdir(released / "project")
    files = (tmp_path / "made.mp4", released / f"expected/{asked}.mp4")
    generate(asked, files[0])
    # Half a level of 255, for rounding. The two most similar requests differ by twice as much.
    assert relative_error(*(decoded(file, "video") for file in files)) < 0.03
    # AAC changes this quiet audio too much to compare its samples.
    made, expected = (decoded(file, "audio") for file in files)
    assert (len(made), made.std()) == pytest.approx((len(expected), expected.std()), rel=0.1)


def distance(file, expected):
    """Return the mean difference from the weights with which the release ended the run."""
    made = first_numbers(file)
    return torch.cat([made[name] - numbers for name, numbers in load_file(expected).items()]).abs().mean().item()


def test_a_new_model_resumes_inside_its_part(project, released):
    vae = Path("half-made/vae.safetensors").read_bytes()
    command("train runs/half-made --part simple")
    # Without the optimizer's state it is 7e-5, and without the checkpoint 3e-2.
    assert distance(DENOISER, released / "expected/denoiser.safetensors") < 1e-5
    assert Path("half-made/vae.safetensors").read_bytes() == vae


@pytest.mark.slow
def test_a_new_model_is_trained_to_its_end(project):
    command("train runs/half-made")
    command("generate ball --local --model half-made/distilled -o made.mp4")
    with av.open("made.mp4") as video:
        assert [(frame.width, frame.height) for frame in video.decode(video=0)] == [(64, 64)] * 17


def test_a_lora_resumes_from_its_checkpoint(project, released):
    assert "from step 2" in command("train runs/zorb")  # beginning again would give the same weights
    # Without the optimizer's state it is 4e-3.
    assert distance(LORA, released / "expected/zorb.safetensors") < 1e-4
