"""`aiprod serve` says which stages stay on the CPU of a machine with a GPU."""

from pathlib import Path

import pytest
import yaml

from aiprod.capacity.gpus import GPUKind
from aiprod.cli.serving.local_server import unused_gpu_warnings
from aiprod_components.architectures import make_family
from deployments import machine
from deployments.config.view import ServeConfig
from tests.support.aiprod.capacity.layouts import made_for
from tests.support.graph import CONFIG, ROOT

MINIATURE = make_family("miniature")


@pytest.fixture(autouse=True)
def _a_gpu(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    (tmp_path / "nvidia0").touch()
    monkeypatch.setattr(machine, "DEVICES", tmp_path)
    monkeypatch.delenv("CUDA_VISIBLE_DEVICES", raising=False)


def test_the_default_config_says_that_it_uses_the_cpu_and_the_advice_uses_the_gpu() -> None:
    (warning,) = unused_gpu_warnings(ServeConfig(yaml.safe_load(CONFIG.read_text())), [MINIATURE])
    assert "miniature computes every stage on the CPU" in warning and warning.endswith("aiprod serve --model miniature")
    assert not list(unused_gpu_warnings(ServeConfig(made_for([GPUKind("L4", 24.0)]).config), [MINIATURE]))


def test_a_stage_that_was_forgotten_is_named() -> None:
    config = yaml.safe_load((ROOT / "k8s/overlays/gpu/serve_config.yaml").read_text())
    served = config["applications"][0]
    served["args"] = {"name": "miniature"}
    assert not list(unused_gpu_warnings(ServeConfig(config), [MINIATURE]))
    served["deployments"] = [each for each in served["deployments"] if each["name"] != "refiner"]
    assert "computes refiner on the CPU" in next(unused_gpu_warnings(ServeConfig(config), [MINIATURE]))


def test_a_gpu_that_is_hidden_is_not_missed(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("AIPROD_DEVICE", "cpu")
    assert not list(unused_gpu_warnings(ServeConfig(yaml.safe_load(CONFIG.read_text())), [MINIATURE]))
