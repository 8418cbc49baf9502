"""A GPU without bfloat16 gets float32 or a refusal, and a replica computes on the GPU that it was given. GPUs are stand-ins."""

import os
import shutil
import subprocess
import sys

import pytest
import torch
import yaml

from aiprod import VideoGenerator
from aiprod.capacity.gpus import GPUKind
from aiprod.capacity.layouts.variants import estimate_costs
from aiprod.cli.serving import generated_config, planned_start
from aiprod.cli.serving.memory_check import check_memory
from aiprod.cli.serving.server_setup import ServerError
from aiprod_components.architectures import make_family
from aiprod_components.architectures.aiprod.options import BackboneOptions
from aiprod_components.architectures.hf.options import PRECISIONS, ComputeOptions
from aiprod_components.errors import ConfigError
from aiprod_components.stages.gpu_check import check_gpu
from deployments.config.view import ServeConfig
from deployments.replica.gpu import device, identity
from deployments.replica.gpu.choice import GPUS_VARIABLE
from deployments.replica.gpu.out_of_memory import call_out_of_memory_error
from tests.support.aiprod.training.gpus import pretend_gpu

T4 = GPUKind("Tesla T4", 15.6, has_bfloat16=False)
L4 = GPUKind("L4", 24)
CUDA = torch.device("cuda")
REFUSAL = r"precision bfloat16 .* Tesla T4 lacks; leave precision out"

# A stand-in for NVIDIA's driver. It reads the variable once, and a card's UUID begins with its number.
DRIVER = """
#include <stdlib.h>
static int card = -1;
int cuInit(int flags) { if (card < 0) card = atoi(getenv("CUDA_VISIBLE_DEVICES") ?: "0"); return 0; }
int cuDeviceGet(int *device, int number) { *device = card; return 0; }
int cuDeviceGetUuid_v2(char *uuid, int device) { uuid[0] = device; return 0; }
"""
REPLICA = """
import ctypes, os, runpy, sys
identity = runpy.run_path(sys.argv[1])
if sys.argv[2] == "early":
    ctypes.CDLL("libcuda.so.1").cuInit(0)
os.environ["CUDA_VISIBLE_DEVICES"] = "3"
print(identity["current_gpu_uuid"]()[:2], identity["visible_gpu_uuid"]()[:2])
"""


def in_bfloat16():
    return make_family("miniature", precision="bfloat16")


def test_only_a_sampler_in_bfloat16_is_refused_on_an_old_gpu(monkeypatch):
    pretend_gpu(monkeypatch, T4.name, free=15e9, capability=(7, 5))
    with pytest.raises(ConfigError, match=REFUSAL):
        check_gpu(in_bfloat16(), "denoiser", CUDA)
    with pytest.raises(ConfigError, match=REFUSAL):
        VideoGenerator("miniature", precision="bfloat16", device="cuda")
    check_gpu(in_bfloat16(), "text_encoder", CUDA)
    check_gpu(make_family("miniature", precision="float8"), "denoiser", CUDA)


@pytest.mark.parametrize(("kind", "capability", "hip"), [("cuda", (8, 0), None), ("cuda", (7, 5), "7.0"), ("mps", (7, 5), None)])
def test_newer_gpus_and_those_of_amd_and_apple_are_not_refused(kind, capability, hip, monkeypatch):
    pretend_gpu(monkeypatch, "a card", free=15e9, capability=capability)
    monkeypatch.setattr(torch.version, "hip", hip)
    check_gpu(in_bfloat16(), "denoiser", torch.device(kind))


@pytest.mark.parametrize("compile", [False, True])
@pytest.mark.parametrize("options", [ComputeOptions(precision="float32"), BackboneOptions(), BackboneOptions(precision="float32")])
def test_no_saving_is_refused_on_an_old_gpu(options, compile):
    options = options.changed(compile=compile)
    for saving in options.savings():
        assert options.changed(**{saving.option: saving.value}).error_without_bfloat16(T4.name) is None


def test_every_precision_of_diffusers_but_float32_is_refused_there():
    taken = [each for each in PRECISIONS if ComputeOptions(precision=each).error_without_bfloat16(T4.name) is None]
    assert taken == ["float32"]


@pytest.mark.parametrize("is_apple", [False, True])
def test_float8_is_advised_unless_the_gpu_is_apple_s(is_apple, monkeypatch):
    monkeypatch.setattr(torch.backends.mps, "is_available", lambda: is_apple)
    assert ("float8" in call_out_of_memory_error(make_family("miniature"), "denoiser").message) is not is_apple


@pytest.mark.parametrize(("cards", "precision"), [([T4], "float32"), ([T4, L4], None)])
def test_serve_chooses_float32_where_no_gpu_has_bfloat16(cards, precision, tmp_path, monkeypatch):
    monkeypatch.setattr(generated_config, "find_gpus", lambda: cards)
    monkeypatch.setattr("sys.executable", "false")  # a rehearsal takes seconds, and the weights alone decide then
    file = tmp_path / "made.yaml"
    with planned_start.planned_config([{"name": "aiprod", "weights": "random"}], file, request={}, pools=False, api_args={}, say=print):
        (args,) = ServeConfig(yaml.safe_load(file.read_text())).served_args.values()
    assert args.get("precision") == precision


def test_a_model_that_is_too_large_for_an_old_gpu_is_not_told_to_leave_float32():
    costs = estimate_costs({"name": "miniature", "precision": "float32"}, T4, {"denoiser": 40e9})
    with pytest.raises(ServerError, match="too small; plan for a smaller video"):
        generated_config.make_config(costs, [T4])


def test_an_old_gpu_beside_a_newer_one_is_left_unused():
    config = generated_config.make_config(estimate_costs({"name": "miniature"}, L4), [T4, L4]).config
    actors = [each.get("ray_actor_options", {}) for each in config["applications"][0]["deployments"]]
    assert {each["runtime_env"]["env_vars"][GPUS_VARIABLE] for each in actors if each.get("num_gpus")} == {"1"}


def test_a_config_in_bfloat16_is_refused_before_the_start(monkeypatch):
    monkeypatch.setattr(generated_config, "find_gpus", lambda: [T4])
    config = generated_config.make_config(estimate_costs({"name": "miniature", "precision": "bfloat16"}, L4), [L4]).config
    with pytest.raises(ConfigError, match=REFUSAL):
        check_memory(ServeConfig(config), [in_bfloat16()])


@pytest.mark.parametrize(("own", "named"), [("a", "a"), ("a", None), (None, "b")])
def test_a_replica_passes_unless_it_is_known_to_have_another_gpu(own, named, monkeypatch):
    monkeypatch.setattr(device, "current_gpu_uuid", lambda: own)
    monkeypatch.setattr(device, "visible_gpu_uuid", lambda: named)
    device.check_given_gpu()


def test_a_replica_on_another_gpu_is_refused(monkeypatch):
    monkeypatch.setenv("CUDA_VISIBLE_DEVICES", "1")
    monkeypatch.setattr(device, "current_gpu_uuid", lambda: "a")
    monkeypatch.setattr(device, "visible_gpu_uuid", lambda: "b")
    with pytest.raises(ConfigError, match=r"given GPU 1 \(b\), but computes on a"):
        device.check_given_gpu()


@pytest.mark.skipif(sys.platform != "linux" or not shutil.which("gcc"), reason="the driver's stand-in needs Linux and gcc")
@pytest.mark.parametrize(("start", "cards"), [("early", ["00", "03"]), ("late", ["03", "03"])])
def test_a_driver_that_was_started_early_has_another_gpu_than_the_named_one(start, cards, tmp_path):
    subprocess.run(["gcc", "-shared", "-fPIC", "-xc", "-", "-o", tmp_path / "libcuda.so.1"], input=DRIVER, text=True, check=True)
    environment = os.environ | {"LD_LIBRARY_PATH": str(tmp_path), "CUDA_VISIBLE_DEVICES": "0,1,2,3"}
    said = subprocess.check_output([sys.executable, "-c", REPLICA, identity.__file__, start], env=environment, text=True)
    assert said.split() == cards


def test_no_gpu_is_named_where_none_is_visible(monkeypatch):
    monkeypatch.setenv("CUDA_VISIBLE_DEVICES", "")
    assert identity.visible_gpu_uuid() is None
