"""`aiprod train` takes steps at true size on a null GPU, which computes nothing."""

import subprocess
import sys
from pathlib import Path

import pytest

from testbed.footage import phone_clip
from testbed.null_gpu.ledger import read_ledger
from testbed.null_gpu.machine import PYTHON, environment_for
from testbed.null_gpu.models import true_model

pytestmark = pytest.mark.timeout(1800)

AIPROD = Path(sys.executable).with_name("aiprod")


def test_a_lora_for_wan_5b_trains_on_24_gb_as_planned(true_models, tmp_path):
    (clips := tmp_path / "clips").mkdir()
    (clips / "a.mp4").write_bytes(phone_clip(124, width=1280, height=704, frame_rate=24))
    (clips / "a.txt").write_text("a rabbit leaves its burrow")
    words = ["train", clips, "--model", true_model("wan2.2-5b", true_models), "--folder", tmp_path / "run", "--trigger", "zorb"]
    environment = environment_for("4090", ledger=tmp_path / "ledger") | {"XDG_CACHE_HOME": str(tmp_path / "cache")}
    command = [*PYTHON, AIPROD, *words, "steps=2", "samples.count=0"]
    said = subprocess.run(command, env=environment, cwd=tmp_path, check=False, stderr=subprocess.PIPE, text=True).stderr
    assert "the LoRA changes nothing" in said, said  # the last check of a run, and true on this card
    counts = read_ledger(tmp_path / "ledger")
    assert (counts.out_of_memory, counts.fallbacks, counts.bad_grids) == (0, 0, 0)
