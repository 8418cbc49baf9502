"""A replica knows its GPU by what the driver says, and the null GPU's faults are those that it claims."""

import subprocess
import sys

import pytest

from testbed.null_gpu.ledger import read_ledger
from testbed.null_gpu.machine import environment_for

LATE_CHOICE = """
import os, sys, torch
from deployments.replica.gpu.identity import visible_gpu_uuid, current_gpu_uuid
if sys.argv[1] == "early":
    torch.cuda.init()
os.environ["CUDA_VISIBLE_DEVICES"] = "1"
print(current_gpu_uuid()[-1], visible_gpu_uuid()[-1])
"""
TIGHT_CONVOLUTION = """
import sys, torch
from aiprod_components.architectures.ltx2.vae import put_channels_last
from diffusers.models.autoencoders.autoencoder_kl_ltx2 import LTX2VideoCausalConv3d
network = torch.nn.Sequential(LTX2VideoCausalConv3d(128, 128)).to("cuda", torch.bfloat16)
if sys.argv[1] == "last":
    put_channels_last(network)
x = torch.empty(1, 128, 121, 256, 384, device="cuda", dtype=torch.bfloat16)
ballast = torch.empty(int(torch.cuda.mem_get_info()[0] - 2.5 * x.nbytes), dtype=torch.uint8, device="cuda")
with torch.inference_mode():
    network(x)
"""
EMPTY_PROMPT = """
import sys
if sys.argv[1] == "torch":
    import torch
import aiprod_components, torch
from aiprod_components.architectures import make_family
from aiprod_components.local import NoProgress
from aiprod_components.pipelines import parse_request
from aiprod_components.stages import make_stage
family = make_family("miniature")
call = parse_request({"prompt": "a red ball", "negative_prompt": "", "seed": 0}, family=family).plan(family).steps[0].call
make_stage("text_encoder", family, device=torch.device("cuda")).run(call, NoProgress())
"""
CAPTION_LENGTHS = """
import torch
from aiprod_components.models.aiprod_v2.backbone import Context, HybridBackbone
from tests.support.components.models.backbone import CONFIG, some_tokens
backbone, tokens = HybridBackbone(CONFIG).cuda(), some_tokens().to(torch.device("cuda"))
for length in (1, 77, 128, 129):
    embeds, mask = torch.zeros(2, length, CONFIG.text_width), torch.ones(2, length, dtype=torch.bool)
    _, shared = backbone.begin(tokens, Context(embeds.cuda(), mask.cuda(), torch.ones(2, 3).cuda()))
    print(shared.prompt.mask.shape[1])
"""


def run(program, argument, *, folder, card="4090", **variables):
    environment = environment_for(card, ledger=folder / "ledger", count=2) | variables
    return subprocess.run([sys.executable, "-c", program, argument], env=environment, check=True, stdout=subprocess.PIPE, text=True).stdout


@pytest.mark.parametrize(("start", "own"), [("early", "0"), ("late", "1")])
def test_a_driver_that_started_before_the_gpu_was_named_has_another_one(start, own, tmp_path):
    assert run(LATE_CHOICE, start, folder=tmp_path).split() == [own, "1"]


@pytest.mark.parametrize(("channels", "fallbacks"), [("first", 1), ("last", 0)])
def test_ltx2s_convolution_needs_no_workspace_with_its_channels_last(channels, fallbacks, tmp_path):
    run(TIGHT_CONVOLUTION, channels, folder=tmp_path)
    counts = read_ledger(tmp_path / "ledger")
    assert (counts.convolutions, counts.fallbacks, counts.out_of_memory) == (1, fallbacks, fallbacks)


@pytest.mark.parametrize("imported_first", ["aiprod", "torch"])
def test_the_empty_prompt_needs_no_c_compiler(imported_first, tmp_path, monkeypatch):
    monkeypatch.delenv("CC", raising=False)
    monkeypatch.delenv("TORCH_DISABLE_NATIVE_JIT")  # which this process has set
    run(EMPTY_PROMPT, imported_first, folder=tmp_path, card="H100", PATH=str(tmp_path), TRITON_CACHE_DIR=str(tmp_path / "triton"))


def test_captions_of_many_lengths_need_few_plans_of_cudnn(tmp_path):
    assert run(CAPTION_LENGTHS, "", folder=tmp_path).split() == ["128", "128", "128", "256"]
