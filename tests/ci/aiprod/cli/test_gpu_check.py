"""`aiprod doctor --gpu` checks the simulated device and the CPU; what a real GPU does to a process, a stand-in does."""

import json
import os
import subprocess
import sys
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import pytest
import torch
import torch.nn.functional as F

from aiprod.cli.gpu_check import check_gpus
from aiprod.cli.gpu_check.checks import CHECKS, CheckContext, Checker, Computation, Kernel
from aiprod.cli.gpu_check.measurements import MeasuringCheck
from aiprod_components.architectures import ARCHITECTURES
from aiprod_components.errors import InvalidRequestError
from aiprod_components.kernels import fused
from tests.support.graph import ROOT
from tests.support.parameters import slow_but
from tests.support.processes import read_commands

OF_CUDA = {f"kernel {name}" for name in (*fused.all_kernels(), "float8 product")}
OF_CUDA |= {name for name, check in CHECKS.items() if isinstance(check, MeasuringCheck)}
STAND_IN = "tests.support.client.stand_in_checker"
# The options that choose files or a model, or divide it into stages that compute as before.
NOT_COMPUTING = {"transformer", "transformer_2", "text_encoder", "vae", "variant", "upsampler", "distilled_lora", "split"}


def doctor(folder: Path, *options: str, **variables: str) -> tuple[subprocess.CompletedProcess[str], dict[str, Any]]:
    environment = os.environ | {"PYTHONPATH": f"{ROOT}:{folder}", "XDG_CACHE_HOME": str(folder), "GLOO_SOCKET_IFNAME": "lo", **variables}
    command = [sys.executable, "-c", "from aiprod.cli.main import app; app()", "doctor", "--gpu", *options]
    ended = subprocess.run(command, cwd=folder, env=environment, capture_output=True, text=True, check=False)
    return ended, json.loads((folder / "aiprod-gpu-report.json").read_text())


@pytest.fixture
def checker(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Checker]:
    monkeypatch.setattr(os, "environ", {**os.environ, "AIPROD_DEVICE": "cpu"})  # to which it adds a replica's variables
    with torch.random.fork_rng():
        yield Checker(tmp_path, 0)


@pytest.mark.slow
@pytest.mark.long
@pytest.mark.timeout(1800)  # 35 checks on a device that computes in Python
def test_it_runs_whole_on_the_simulated_device(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    # By this entry point every process that imports torch has the device, as with a vendor's package.
    (package := tmp_path / "pretend-1.dist-info").mkdir()
    (package / "METADATA").write_text("Metadata-Version: 2.1\nName: pretend\nVersion: 1\n")
    (package / "entry_points.txt").write_text("[torch.backends]\npretend = two_cards:load\n")
    (tmp_path / "two_cards.py").write_text(
        "def load():\n    import torch, testbed.pretend_device\n    torch.accelerator.device_count = lambda: 2\n"
    )
    monkeypatch.syspath_prepend(tmp_path)
    monkeypatch.setenv("GLOO_SOCKET_IFNAME", "lo")
    monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path))
    made = check_gpus(file := tmp_path / "report.json", show=print, checker="tests.support.client.pretend_checker:Equipped")
    report = json.loads(file.read_text())
    assert made.has_passed, [check.details or check.reason for check in made.checks if check.verdict == "failed"]
    assert [gpu["name"] for gpu in report["machine"]["cards"]] == ["pretend"] * 2
    assert [check["name"] for check in report["checks"]] == list(CHECKS)
    skipped = {check["name"]: check["reason"] for check in report["checks"] if check["verdict"] == "skipped"}
    assert all(skipped.values()) and skipped.keys() == {
        name for name in CHECKS if "compile" in name or "cuda_graphs" in name or name in OF_CUDA
    }
    assert all(check["seconds"] > 0 and check["errors"] for check in report["checks"] if check["name"] not in skipped)


@pytest.mark.slow
@pytest.mark.parametrize("model", ["miniature", "wan", pytest.param("ltx2", marks=pytest.mark.long)])
def test_compiled_blocks_are_checked_on_the_cpu(model: str, tmp_path: Path) -> None:
    ended, report = doctor(tmp_path, "--only", f"{model} compile", AIPROD_DEVICE="cpu")
    assert {check["verdict"] for check in report["checks"]} == {"passed"}, ended.stdout


@pytest.mark.slow
@pytest.mark.skipif(torch.accelerator.is_available(), reason="needs a machine without a GPU")
def test_without_a_gpu_it_says_what_is_needed_and_fails(tmp_path: Path) -> None:
    ended, report = doctor(tmp_path)
    fault = "cannot compute on cuda" if torch.version.cuda else "is built without CUDA"
    assert ended.returncode == 1 and fault in report["fault"] and report["machine"]["versions"]["torch"]


def test_a_check_that_crashes_ends_no_other_and_the_report_has_no_secret(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("HF_TOKEN", "hf_of_this_test")
    report = check_gpus(file := tmp_path / "report.json", show=lambda line: None, checker=f"{STAND_IN}:Ending")
    checks = json.loads(file.read_text())["checks"]
    verdicts = ["failed", "failed", "passed", "skipped"]
    assert [(check["card"], check["verdict"]) for check in checks] == [(gpu, verdict) for gpu in (0, 2) for verdict in verdicts]
    assert (checks[0]["reason"], checks[0]["details"]) == ("its process ended by SIGKILL", "asked with $HF_TOKEN in ~/models\n")
    assert not report.has_passed and report.summary() == "2 passed, 4 failed, 2 skipped"


@pytest.mark.slow
def test_a_check_that_hangs_fails_and_leaves_no_process(tmp_path: Path) -> None:
    report = check_gpus(tmp_path / "report.json", only="hangs", show=lambda line: None, checker=f"{STAND_IN}:StandIn", timeout=15)
    assert {check.reason for check in report.checks} == {"no answer within 15 s"}
    assert not [command for command in read_commands().values() if "spawn_main" in " ".join(command)]


def test_a_text_that_is_in_no_name_is_refused(tmp_path: Path) -> None:
    with pytest.raises(InvalidRequestError, match=r"--only 'flash4' is part of no check's name; they are: crashes; "):
        check_gpus(tmp_path / "report.json", only="flash4", show=lambda line: None, checker=f"{STAND_IN}:Ending")


@pytest.mark.parametrize(
    ("own", "reason"),
    [
        (lambda: torch.ones(4), None),
        (lambda: 1.5 * torch.ones(4), "compared with plain PyTorch, result is off by 0.5, more than 0.02"),
        (lambda: torch.ones(4) * torch.nan, "compared with plain PyTorch, result is not finite, or has another size"),
        (lambda: torch.ones(1), "compared with plain PyTorch, result is not finite, or has another size"),
        (lambda: 1 / 0, "ZeroDivisionError: division by zero"),
    ],
)
def test_a_result_is_compared_with_its_reference(own: Callable[[], torch.Tensor], reason: str | None, checker: Checker) -> None:
    checker.checks = {"it": Kernel(lambda context: (own, lambda: torch.ones(4)))}
    result = checker.run("it")
    assert (result.verdict, result.reason) == ("passed" if reason is None else "failed", reason)


@pytest.mark.slow
@pytest.mark.parametrize("model", ["wan", "ltx2"])
def test_attention_with_a_wrong_scale_is_noticed(model: str, checker: Checker, monkeypatch: pytest.MonkeyPatch) -> None:
    check, right = CHECKS[f"{model} attention auto"], F.scaled_dot_product_attention

    class Spoilt:
        tolerance, reference = check.tolerance, check.reference

        def prepare(self, context: CheckContext) -> tuple[Computation, Computation]:
            own, plain = check.prepare(context)

            def wrong() -> Any:
                with monkeypatch.context() as patch:
                    patch.setattr(F, "scaled_dot_product_attention", lambda query, key, value, **more: right(query / 2, key, value, **more))
                    yield from own()

            return wrong, plain

    checker.checks = {"it": Spoilt()}
    result = checker.run("it")
    assert result.verdict == "failed" and (result.errors["draft"] or 0) > check.tolerance


@pytest.mark.slow
def test_an_attention_package_is_skipped_when_missing_and_fails_when_broken(
    checker: Checker, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    missing = checker.run("wan attention flash")
    (tmp_path / "flash_attn.py").write_text("raise ImportError('undefined symbol')")
    monkeypatch.syspath_prepend(tmp_path)
    broken = checker.run("wan attention flash")
    assert missing.verdict == "skipped" and "is not installed; install flash-attn" in str(missing.reason)
    assert broken.verdict == "failed" and "is installed, but does not work on cpu" in str(broken.reason)


@pytest.mark.parametrize(("model", "architecture"), [("miniature", "aiprod"), ("wan", "diffusers"), ("ltx2", "ltx2")])
def test_no_option_that_changes_the_computation_lacks_a_check(model: str, architecture: str) -> None:
    options = ARCHITECTURES[architecture].options.__dataclass_fields__.keys() - NOT_COMPUTING - {"choices", "hub_options"}
    assert "kernel attend_blocks" in CHECKS  # which is what `sparsity` adds
    assert options - {"sparsity"} <= {name.split()[1] for name in CHECKS if name.startswith(model)}


@pytest.mark.parametrize(
    "name", slow_but([name for name, check in CHECKS.items() if getattr(check, "fields", None)], "wan reference beside fused blocks")
)
def test_a_check_with_a_request_of_its_own_passes(name: str, checker: Checker) -> None:
    checked = checker.run(name)
    assert checked.verdict == "passed", checked.details or checked.reason
