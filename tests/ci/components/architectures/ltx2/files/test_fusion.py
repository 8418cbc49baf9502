"""A fused LoRA survives storage in float8: rounding is stochastic where the nearest number would erase it, and only there."""

import shutil
from collections.abc import Callable
from pathlib import Path
from typing import Any, cast

import pytest
import torch
from safetensors.torch import load_file, save_file
from torch import Tensor

from aiprod_components.architectures import make_family
from aiprod_components.architectures.hf import fusion
from aiprod_components.architectures.hf.fusion import preserved_fraction
from aiprod_components.architectures.ltx2.family import LTX2Family
from aiprod_components.architectures.ltx2.network import JointNetwork
from aiprod_components.kernels.float8 import dequantize_weight, quantize_weight
from aiprod_components.lora.weight_changes import LowRank
from tests.support.components.architectures.ltx2.fixtures import FolderOf
from tests.support.threads import torch_threads

LAYER, WIDE_LAYER = "transformer_blocks.0.ff.net.2", "proj_out"
SMALL, LARGE = 0.005, 0.3  # the change's norm as a share of the weights'
Write = Callable[..., tuple[Tensor, Tensor]]


def rounded(weight):
    return dequantize_weight(*quantize_weight(weight), torch.float32)


@pytest.fixture
def write(folder_of: FolderOf, tmp_path: Path) -> Write:
    """Write a checkpoint with a distilled LoRA for one layer, and return that layer's weight and change."""

    def written(size: float, *, on_grid: bool, layer: str = LAYER) -> tuple[Tensor, Tensor]:
        shutil.copytree(folder_of("2.3"), tmp_path / "model")
        (file,) = (tmp_path / "model/transformer").glob("*.safetensors")
        weights = {name: (rounded(each) if on_grid and each.ndim == 2 else each).bfloat16() for name, each in load_file(file).items()}
        save_file(weights, file, metadata={"format": "pt"})
        weight, generator = weights[f"{layer}.weight"].float(), torch.Generator().manual_seed(0)
        up, down = torch.randn(weight.shape[0], 4, generator=generator), torch.randn(4, weight.shape[1], generator=generator)
        up, down = (up * size * weight.norm() / (up @ down).norm()).bfloat16(), down.bfloat16()
        (tmp_path / "loras").mkdir()
        factors = {f"transformer.{layer}.lora_A.weight": down, f"transformer.{layer}.lora_B.weight": up}
        save_file(factors, tmp_path / "loras/distilled.safetensors")
        return weight, up.float() @ down.float()

    return written


def fused_weight(folder: Path, precision: str, *, layer: str = LAYER) -> Tensor:
    family = make_family("ltx2", weights=str(folder / "model"), loras=str(folder / "loras"), variant="dev", precision=precision)
    network: Any = JointNetwork(cast(LTX2Family, family), "transformer", device=torch.device("cpu"), fused="distilled")
    found = network._transformer.get_submodule(layer)
    return found.weight.float() * getattr(found, "scale", 1.0)


@pytest.mark.parametrize("part", [fusion.CHUNK_VALUES, 600], ids=["whole", "in parts"])
def test_a_small_lora_survives_in_the_mean_where_nearest_rounding_erases_it(part: int, write: Write, tmp_path: Path, monkeypatch):
    monkeypatch.setattr(fusion, "CHUNK_VALUES", part)
    weight, change = write(SMALL, on_grid=True)
    assert weight.numel() > 3 * 600
    assert preserved_fraction(weight, change, rounded(fused_weight(tmp_path, "bfloat16"))) < 0.3
    # The layer is small and few of its weights move, so the share scatters.
    assert preserved_fraction(weight, change, fused_weight(tmp_path, "float8")) == pytest.approx(1, abs=0.2)


def test_every_start_has_the_same_bits_whatever_its_random_state_and_threads(write: Write, tmp_path: Path):
    write(SMALL, on_grid=True)
    found = list[Tensor]()
    for number in (1, 2):
        torch.manual_seed(number)
        with torch_threads(number):
            found.append(fused_weight(tmp_path, "float8"))
    assert torch.equal(*found)


@pytest.mark.parametrize(("size", "on_grid"), [(SMALL, False), (LARGE, True), (0.0, True)])
def test_rounding_is_to_the_nearest_where_that_keeps_the_lora(size: float, on_grid: bool, write: Write, tmp_path: Path):
    write(size, on_grid=on_grid)
    assert torch.equal(fused_weight(tmp_path, "float8"), rounded(fused_weight(tmp_path, "bfloat16")))


def test_both_precisions_in_float8_store_the_same(write: Write, tmp_path: Path):
    write(SMALL, on_grid=True)
    assert torch.equal(fused_weight(tmp_path, "float8_products"), fused_weight(tmp_path, "float8"))


def test_a_row_that_outgrows_its_scale_is_not_cut_off():
    weight = rounded(torch.randn(256, 256, generator=torch.Generator().manual_seed(0)))
    weight[-1] = 0
    up = torch.full((256, 1), 1e-3)
    lora = fusion.Fusion(["0"], lambda _: LowRank(torch.ones(1, 256), up, 1.0), weight.device, lora_id="ones")
    fused = dequantize_weight(*lora.fuse_in_float8("0", weight), torch.float32)
    assert (fused == weight).float().mean() > 0.9  # so it was rounded on its own grid
    assert fused[-1].mean() == pytest.approx(1e-3, rel=0.02)


def test_a_layer_that_stays_in_bfloat16_is_not_rounded_to_float8(write: Write, tmp_path: Path):
    write(SMALL, on_grid=True, layer=WIDE_LAYER)
    assert torch.equal(*(fused_weight(tmp_path, precision, layer=WIDE_LAYER) for precision in ("float8", "bfloat16")))
