"""A model leaves torch's process-wide settings to other models, and to the program that calls it."""

from contextlib import ExitStack

import pytest
import torch

from aiprod import VideoGenerator, VideoSettings
from aiprod.capacity.gpus import find_gpu
from aiprod.capacity.rehearsal.runner import Rehearsal
from aiprod_components.architectures import make_family
from aiprod_components.devices.matmul_precision import FULL, TF32, matmul_precision
from aiprod_components.pipelines import parse_request
from aiprod_components.stages import make_stage
from tests.support.tiny_models import make_folder, write_model


def settings():
    return {
        "matmul": torch.backends.cuda.matmul.fp32_precision,
        "matmul on the CPU": torch.backends.mkldnn.matmul.fp32_precision,
        "convolution": torch.backends.cudnn.conv.fp32_precision,
        "benchmark": torch.backends.cudnn.benchmark,
        "dtype": torch.get_default_dtype(),
        "device": torch.get_default_device(),
        "gradients": torch.is_grad_enabled(),
        "deterministic": torch.are_deterministic_algorithms_enabled(),
        "seed": torch.initial_seed(),
    }


@pytest.mark.parametrize(("reference", "precision"), [(False, "high"), (True, "highest")])
def test_only_the_tuned_denoiser_multiplies_in_tf32(reference, precision):
    """The meta device stands for a GPU."""
    family = make_family("miniature", reference=reference)
    request = {"prompt": "a ball", "pipeline": "ti2vid_one_stage", "num_frames": 1, "width": 32, "height": 32}
    seen = {}

    def note(module, inputs):
        seen[type(module).__name__] = torch.get_float32_matmul_precision()

    before = settings()
    make_stage("denoiser", family.architecture.outline.load()(family), device=torch.device("meta"))
    with torch.nn.modules.module.register_module_forward_pre_hook(note):
        Rehearsal(family, parse_request(request, family=family).plan(family), find_gpu("L4"))
    assert (seen["TextEncoder"], seen["AttentionBlock"]) == ("highest", precision)
    assert settings() == before


@pytest.mark.parametrize(
    "write",
    [
        pytest.param(lambda folder: "miniature", id="miniature"),
        pytest.param(lambda folder: make_folder(folder, "2.3"), id="ltx2", marks=pytest.mark.slow),
        pytest.param(lambda folder: write_model("wan-2.2-5b", folder), id="wan", marks=pytest.mark.slow),
    ],
)
def test_making_a_video_changes_no_setting(write, tmp_path):
    model = write(tmp_path / "model")
    before = settings()
    with VideoGenerator(model, device="cpu", precision="float32") as generator:
        generator.generate("a red ball", VideoSettings(size="128x128", num_frames=9, seed=1, num_inference_steps=2))
    assert settings() == before


def test_blocks_of_two_threads_may_end_in_any_order():
    before = settings()
    with ExitStack() as first, ExitStack() as second:
        first.enter_context(matmul_precision(TF32))
        second.enter_context(matmul_precision(TF32))
        first.close()
        assert torch.backends.cuda.matmul.allow_tf32
    assert settings() == before


@pytest.mark.parametrize(("flag", "value"), [("fp32_precision", "tf32"), ("allow_tf32", True)])
def test_a_callers_own_choice_is_restored(flag, value):
    matmul = torch.backends.cuda.matmul
    setattr(matmul, flag, value)
    try:
        with matmul_precision(FULL):
            assert not matmul.allow_tf32
        assert getattr(matmul, flag) == value
    finally:
        matmul.allow_tf32 = False
        matmul.fp32_precision = "none"
