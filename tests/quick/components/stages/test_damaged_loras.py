"""A LoRA whose header fits and whose numbers are damaged fails the request that asks for it, by name."""

from dataclasses import replace
from pathlib import Path

import pytest
import torch
from safetensors.torch import save_file

from aiprod_components.architectures import make_family
from aiprod_components.architectures.aiprod.denoiser import Denoiser
from aiprod_components.calls import LoraUse
from aiprod_components.errors import InvalidRequestError
from aiprod_components.local import NoProgress
from tests.support.components.families.other_weights import QKV
from tests.support.components.stages.calls import some_call
from tests.support.wording import mentions


@pytest.mark.parametrize("number", [torch.nan, torch.inf])
def test_factors_that_are_not_finite_are_the_request_s_fault_and_harm_no_other(number: float, tmp_path: Path):
    factors = {f"{QKV}.lora_A.weight": torch.zeros(2, 192), f"{QKV}.lora_B.weight": torch.full((576, 2), number)}
    save_file(factors, tmp_path / "noir.safetensors")
    denoiser = Denoiser(make_family("miniature", loras=str(tmp_path)), device=torch.device("cpu"))
    with pytest.raises(InvalidRequestError) as caught:
        denoiser.run(replace(some_call(), loras=(LoraUse("noir", 1.0),)), NoProgress())
    assert mentions(caught.value.message, f"lora 'noir' ... infinite ... {QKV}.lora_B.weight ... train it again")
    assert denoiser.run(some_call(), NoProgress()).video.isfinite().all()
