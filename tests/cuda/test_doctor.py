"""`aiprod doctor --gpu` takes its ways for CUDA. A null GPU computes nothing, so neither speeds nor errors mean anything here."""

import json
import subprocess
import sys

import pytest

from aiprod.capacity.gpus import find_gpu
from testbed.models.tiny_diffusers import write_model
from testbed.null_gpu.ledger import read_ledger
from testbed.null_gpu.machine import environment_for

pytestmark = pytest.mark.timeout(900)


def doctor(folder, gpu, *arguments, is_mig=False):
    """Return the checks by name, of which none has raised an error."""
    environment = environment_for(gpu, ledger=folder / "ledger", is_mig=is_mig)
    command = [sys.executable, "-m", "tests.support.client.null_gpu_checker", str(folder / "report.json"), *arguments]
    subprocess.run(command, env=environment, check=True)
    checks = json.loads((folder / "report.json").read_text())["checks"]
    assert checks and not [check["details"] for check in checks if check["details"]]
    assert read_ledger(folder / "ledger").bad_grids == 0
    return {check["name"]: check for check in checks}


def test_an_old_gpu_is_measured_without_what_it_lacks_and_the_errors_of_a_slice_are_recognised(tmp_path):
    checks = doctor(tmp_path, "T4", "card", is_mig=True)
    gpu = find_gpu(str(tmp_path / "report.json")).measured
    assert (gpu.name, gpu.has_bfloat16) == ("Tesla T4", False)
    assert (gpu.products.keys(), gpu.attention.keys()) == ({"16 bits", "float32"}, {"default", "efficient"})
    assert {check["verdict"] for check in checks.values()} == {"passed"}
    refusal = checks["full card allocation"]["figures"]["refusal"]
    assert "NVML_SUCCESS" in refusal["words"] and refusal["is_recognised"]
    assert checks["full card convolution with channels first"]["figures"]["refusal"]["is_recognised"]


def test_an_engine_that_torch_took_on_a_full_gpu_is_seen_afterwards(tmp_path):
    (check,) = doctor(tmp_path, "4080", "channels first").values()
    convolved = check["figures"]
    assert convolved["refusal"] is None and read_ledger(tmp_path / "ledger").fallbacks
    assert convolved["with_room"]["workspace_gb"] > 1 and convolved["afterwards"]["workspace_gb"] == 0


def test_kernels_of_true_widths_run_on_16_gb(tmp_path):
    checks = doctor(tmp_path, "4080", "true widths")
    assert all(check["figures"] for check in checks.values())
    assert checks["kernel add_and_normalize at true widths"]["figures"].keys() == {"Wan 5B", "Wan 14B", "LTX-2", "H3"}


def test_the_largest_tensors_are_skipped_only_where_they_do_not_fit(tmp_path):
    checks = doctor(tmp_path, "4080", "beyond")
    assert "GB are free" in checks["kernel add_and_normalize beyond 2**31 numbers"]["reason"]
    assert checks["kernel normalize beyond 2**31 numbers"]["figures"]
    assert read_ledger(tmp_path / "ledger").out_of_memory == 0


def test_a_models_steps_are_measured_beside_their_computed_costs(tmp_path):
    model = write_model("wan-2.1", tmp_path / "wan")
    request = {"size": "128x128", "num_frames": 5, "num_inference_steps": 3}
    checks = doctor(tmp_path, "H100", "", str(model), json.dumps(request))
    gpu = find_gpu(str(tmp_path / "report.json")).measured
    assert gpu.products.keys() == {"16 bits", "float8", "tf32", "float32"}
    assert gpu.attention.keys() == {"default", "cudnn", "flash", "efficient"}
    video = checks["model warm video"]["figures"]["steps"]["video"]
    assert video["peak_gb"] >= video["working_gb"] and video["out_of_memory"] == 0
    assert video["computed"]["seconds"] > 0 and video["computed"]["sheet_seconds"] > 0
    assert "reference: true" in (checks["model frames"]["summary"] or checks["model frames"]["reason"])
