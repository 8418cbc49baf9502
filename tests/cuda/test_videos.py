"""Default jobs of true size run on null GPUs, through the API, the dispatcher and a shared replica. The GPUs compute nothing."""

import json
import subprocess
import sys

import pytest

from testbed.null_gpu.machine import MODELS, PYTHON, environment_for
from testbed.null_gpu.models import LORA, true_model
from tests.support.commands import aiprod

pytestmark = pytest.mark.timeout(1800)

FEW = {"num_inference_steps": 3}  # further steps need the same memory
PICTURE = {"picture": True}
LIGHTNING = {"picture": True, "loras": [{"name": LORA}], "num_inference_steps": 4, "guidance_scale": 1.0, "guidance_scale_2": 1.0}
SPLIT = {"split": True}
FLOAT8 = {"precision": "float8"}
OFFLOAD = {"offload": "group"}
# The model, the card, the args that `aiprod serve` chooses there, and the requests. `aiprod fit` is asked for the first one.
CASES = {
    "wan-5b-16gb": ("wan2.2-5b", "4080", {}, [FEW, FEW | PICTURE]),
    "wan-5b-24gb-mig": ("wan2.2-5b", "4090", {}, [{}, FEW | PICTURE, FEW | {"size": "704x1280"}]),
    "a14b-24gb": ("wan2.2-i2v", "4090", SPLIT | FLOAT8, [LIGHTNING]),
    "a14b-48gb-mig": ("wan2.2-i2v", "L40S", SPLIT, [LIGHTNING, LIGHTNING | {"size": "1280x720"}]),
    "a14b-16gb-offloaded": ("wan2.2-i2v", "4080", OFFLOAD, [LIGHTNING]),
    "fastwan-vsa-80gb": ("fastwan2.1-t2v-14b", "H100", {}, [{"size": "1280x720"}, {}]),
    "turbowan-sla-24gb-offloaded": ("turbowan2.1-t2v-14b", "4090", OFFLOAD, [{}, {"loras": [{"name": LORA}]}]),
    "ltx-80gb-mig": ("ltx2.3", "H100", {}, [FEW, FEW | PICTURE | {"size": "1280x704"}]),
    "ltx-24gb-offloaded": ("ltx2.3", "4090", OFFLOAD, [FEW]),
    "ltx-distilled-24gb": ("ltx2.3-distilled", "4090", FLOAT8, [{}]),
    "h3-80gb": ("minimax-h3", "H100", {}, [FEW]),  # with pictures, its text encoder needs numbers that the null GPU lacks
    "h3-48gb-precomputed": ("minimax-h3", "L40S", FLOAT8 | {"offload": "conditioning"}, [FEW, FEW]),
    "aiprod-16gb-mig": ("aiprod", "4080", {}, [FEW | {"size": "1280x704", "num_frames": 121}, FEW | PICTURE]),
    "wan-5b-t4": ("wan2.2-5b", "T4", OFFLOAD | {"precision": "float32"}, [FEW]),
}
WORKSPACE_GB = 0.3  # for cuDNN in the upsamplers, which `aiprod fit` does not count


def make_videos(args, requests, *, card, is_mig, folder):
    environment = environment_for(card, ledger=folder / "ledger", is_mig=is_mig)
    command = [*PYTHON, "-m", "testbed.null_gpu.videos", json.dumps(args), *map(json.dumps, requests)]
    printed = subprocess.run(command, env=environment, check=True, stdout=subprocess.PIPE, text=True).stdout
    sys.stdout.write(printed)
    return [json.loads(line) for line in printed.splitlines()]


def fitted_peaks(args, request, *, card):
    """Return the gigabytes that `aiprod fit` names for each stage."""
    words = ["--card", f"{MODELS[card].mebibytes / 1024:.2f}GiB", *["--picture"] * request.get("picture", False)]
    for option, field in (("--size", "size"), ("--frames", "num_frames")):
        words += [option, request[field]] if field in request else []
    for name, value in args.items():
        words += [] if name in ("name", "weights") else ["--arg", f"{name}={str(value).lower()}"]
    report = json.loads(aiprod("fit", args["name"], "--weights", args["weights"], *words, "--json").stdout)
    return {each["stage"]: each["peak_gb"] for each in report["stages"]}


@pytest.mark.parametrize("case", CASES)
def test_videos_never_run_out_of_memory_and_take_what_fit_says(case, true_models, tmp_path):
    model, gpu, options, requests = CASES[case]
    weights = "random" if model == "aiprod" else str(true_model(model, true_models))
    args = {"name": "ltx2" if model.startswith("ltx") else model, "weights": weights, **options}
    videos = make_videos(args, requests, card=gpu, is_mig=case.endswith("mig"), folder=tmp_path)
    assert [video["status"] for video in videos] == ["completed"] * len(requests)
    counts = videos[-1]
    assert (counts["out_of_memory"], counts["fallbacks"], counts["bad_grids"]) == (0, 0, 0)
    assert counts["convolutions"] > 0

    taken = {stage: peak / 1e9 for stage, peak in videos[0]["stages"].items()}
    fitted = fitted_peaks(args, requests[0], card=gpu)
    sys.stdout.write(f"{ {stage: (round(peak, 2), fitted[stage]) for stage, peak in taken.items()} }\n")
    compared = taken.keys() - {"vae_decoder"}  # which takes smaller tiles beside other stages than on a card of its own
    assert max(taken[stage] for stage in compared) == pytest.approx(max(fitted[stage] for stage in compared), rel=0.1)
    assert [stage for stage, peak in taken.items() if peak > 1.1 * fitted[stage] + WORKSPACE_GB] == []
