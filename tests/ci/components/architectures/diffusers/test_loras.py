"""LoRAs of diffusers' models: as diffusers applies them, listed, and refused by name where they do not fit."""

import json
import os
import re
import shutil
from pathlib import Path
from typing import Any

import pytest
import torch
from safetensors.torch import save_file

from aiprod_components.architectures import make_family
from aiprod_components.calls import LoraUse
from aiprod_components.errors import InvalidRequestError
from aiprod_components.families.base import Family
from aiprod_components.lora.fuser import LoraFuser
from aiprod_components.stages.stage_loras import StageLoras
from deployments.service.catalogue import list_models
from deployments.service.parsing.body import parse_json
from deployments.service.parsing.request_reader import RequestReader
from tests.support.components.architectures.diffusers.apart import Request, serve_apart
from tests.support.components.architectures.diffusers.fixtures import FolderOf
from tests.support.components.architectures.diffusers.loras import OTHER_MODELS, factors_for, write_lora
from tests.support.parameters import slow_but

SCALES = {"style": 0.8, "motion": -0.5}


@pytest.fixture
def wan(folder_of: FolderOf, tmp_path: Path) -> Family:
    return make_family("wan", weights=str(folder_of("wan-2.1")), loras=str(tmp_path))


@pytest.mark.parametrize("name", slow_but(["wan-2.2-a14b", *OTHER_MODELS], "wan-2.2-a14b"))
def test_loras_change_a_video_as_in_diffusers_and_leave_no_trace(name: str, folder_of: FolderOf, tmp_path: Path) -> None:
    folder = shutil.copytree(folder_of(name), tmp_path / "model", copy_function=os.link)
    for seed, lora in enumerate(SCALES):
        write_lora(folder / f"loras/{lora}.safetensors", make_family("it", weights=str(folder)), seed=seed)
    apart = serve_apart(folder, tmp_path / "stages")
    side, frames = apart.family.limits.min_side, min(apart.family.grid.frames_in(2), apart.family.limits.max_frames)
    request = Request(side, side, frames, 7, 4.0, 3)
    plain, changed = apart.make(request), apart.make(request, loras=SCALES)
    for lora in SCALES:
        for options in ({}, {"load_into_transformer_2": True}) if "transformer_2" in apart.family.parts else ({},):
            apart.whole.load_lora_weights(str(folder / "loras"), weight_name=f"{lora}.safetensors", adapter_name=lora, **options)
    apart.whole.set_adapters(list(SCALES), list(SCALES.values()))
    assert changed == apart.make_whole(request, scale="guidance_scale", more={}) != plain
    assert apart.make(request) == plain


@pytest.mark.parametrize("layer", ["transformer.blocks.0.attn1.to_q", "diffusion_model.blocks.0.self_attn.q"])
def test_factors_that_are_not_finite_are_refused_by_the_lora_s_name(layer: str, wan: Any, tmp_path: Path) -> None:
    down, up = factors_for(wan, seed=0)["blocks.0.attn1.to_q"]
    save_file({f"{layer}.lora_A.weight": down, f"{layer}.lora_B.weight": up * torch.nan}, tmp_path / "noir.safetensors")
    with pytest.raises(InvalidRequestError, match=r"lora 'noir'.*infinite"):
        StageLoras(wan, LoraFuser(torch.nn.Identity())).get(LoraUse("noir", 1.0))


def test_loras_are_listed_and_those_that_do_not_fit_are_refused_by_name(wan: Family, folder_of: FolderOf, tmp_path: Path) -> None:
    write_lora(tmp_path / "fits.safetensors", wan)
    write_lora(tmp_path / "other.safetensors", make_family("it", weights=str(folder_of("mochi"))))
    save_file({"first.weight": torch.ones(2, 2)}, tmp_path / "whole.safetensors")
    (tmp_path / "cut.safetensors").write_bytes(b"")
    os.utime(tmp_path / "cut.safetensors", (0, 0))  # its copy has ended long ago
    reader = RequestReader({"wan": wan})
    (model,) = list_models(reader)["data"]
    faults = {lora["name"]: lora["fault"] for lora in model["loras"]}
    assert faults.pop("fits") is None and faults.keys() == {"other", "whole", "cut"}
    for name, fault in faults.items():
        assert str(tmp_path) not in fault
        with pytest.raises(InvalidRequestError, match=rf"lora '{name}'.*wan: {re.escape(fault)}"):
            reader.read(parse_json(json.dumps({"prompt": "a red ball", "loras": [{"name": name}]}).encode()))
