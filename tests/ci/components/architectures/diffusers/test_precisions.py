"""Every model makes nearly the same video in every precision, and its memory in float8 is what the planners count."""

from collections.abc import Iterable
from pathlib import Path
from typing import Any, cast

import pytest
import torch
from torch import nn

from aiprod.capacity.rehearsal.runner import Rehearsal, cut_after
from aiprod_components.architectures import make_family
from aiprod_components.architectures.diffusers.family import DiffusersFamily
from aiprod_components.architectures.hf import placement
from aiprod_components.architectures.hf.options import PRECISIONS
from aiprod_components.families.options import FLOAT8, FLOAT8_PRODUCTS
from aiprod_components.local import LocalStages
from testbed.models.tiny_diffusers import MODELS
from testbed.models.true_sizes import bytes_in_bfloat16, true_networks
from tests.support.components.architectures.diffusers.cases import one_of_each_class
from tests.support.components.architectures.diffusers.fixtures import FolderOf
from tests.support.components.architectures.diffusers.loras import OTHER_MODELS, write_lora
from tests.support.parameters import slow_but
from tests.support.small_videos import CPU, NEAR, distances, plan_small_video, run_steps

PREPARE = {"text_encoder": placement.prepare_encoder, "denoiser": placement.place_transformer}


def family_of(folder: Path, precision: str, **options: Any) -> DiffusersFamily:
    return cast(DiffusersFamily, make_family("it", weights=str(folder), precision=precision, **options))


def bytes_of(networks: Iterable[nn.Module]) -> int:
    return sum(tensor.nbytes for network in networks for tensor in (*network.parameters(), *network.buffers()))


@pytest.fixture(autouse=True)
def _any_width(monkeypatch: pytest.MonkeyPatch) -> None:
    """Cards multiply layers in float8 whose widths are multiples of 16, as the real ones are and few of the tiny ones."""
    monkeypatch.setattr(placement, "FP8_DIM_MULTIPLE", 1)


# Quick: UMT5; T5 beside CLIP; Qwen with eyes, whose first layer is no embedding.
@pytest.mark.parametrize("name", slow_but(MODELS, "wan-2.2-5b"))
def test_every_step_in_every_precision_is_near_that_of_the_wider_one(name: str, folder_of: FolderOf) -> None:
    families = {precision: family_of(folder_of(name), precision) for precision in PRECISIONS}
    made = {precision: run_steps(plan_small_video(family), LocalStages(family, device=CPU)) for precision, family in families.items()}
    for narrow, wide in (("bfloat16", "float32"), (FLOAT8, "bfloat16"), (FLOAT8_PRODUCTS, "bfloat16")):
        apart = distances(made[narrow], made[wide])
        assert max(apart.values()) < NEAR and apart["prompt"] > 0 and apart["draft"] > 0, (narrow, apart)
    assert distances(made[FLOAT8_PRODUCTS], made[FLOAT8])["draft"] > 0


@pytest.mark.parametrize("name", slow_but(MODELS, "flux-dev"))
def test_a_transformer_in_float8_tells_pipelines_the_dtype_in_which_it_computes(name, folder_of):
    family = family_of(folder_of(name), FLOAT8)
    for part in family.networks_of("denoiser"):
        transformer = family.outline(part)
        wide = transformer.dtype
        assert placement.place_transformer(transformer, family.options, device=torch.device("meta")).dtype == wide


@pytest.mark.parametrize("name", slow_but(["wan-2.1", *OTHER_MODELS], "wan-2.1"))
def test_a_lora_changes_narrow_weights_like_wide_ones(name: str, folder_of: FolderOf, tmp_path: Path) -> None:
    write_lora(tmp_path / "style.safetensors", family_of(folder_of(name), "bfloat16"))

    def draft(precision: str, *loras: str) -> dict[str, Any]:
        family = family_of(folder_of(name), precision, loras=str(tmp_path))
        plan = plan_small_video(family, loras=[{"name": lora} for lora in loras])
        return run_steps(cut_after(plan, {"denoiser"}), LocalStages(family, device=CPU))

    plain, changed = draft("bfloat16"), draft("bfloat16", "style")
    for precision in (FLOAT8, FLOAT8_PRODUCTS):
        narrow = draft(precision, "style")
        assert distances(narrow, changed)["draft"] < distances(narrow, plain)["draft"], precision


@pytest.mark.parametrize("name", one_of_each_class("wan-2.1", turn=0, of=MODELS))
def test_fit_counts_the_bytes_that_float8_saves_of_loaded_weights(name: str, folder_of: FolderOf) -> None:
    def beside_weights(precision: str, stage: str) -> int:
        """Return what is counted of the outlines of other stages' networks."""
        family = family_of(folder_of(name), precision)
        loaded = bytes_of(PREPARE[stage](family.load(part), family.options, device=CPU) for part in family.networks_of(stage))
        return Rehearsal(family, cut_after(plan_small_video(family), ())).needs_of(stage).weight_bytes - loaded

    for stage in PREPARE:
        assert beside_weights(FLOAT8, stage) == beside_weights("bfloat16", stage) >= 0, stage


@pytest.mark.parametrize("name", slow_but(MODELS, "wan-2.2-5b", "flux-dev"))
def test_the_share_that_float8_leaves_of_a_true_model_is_that_of_its_row(name: str, folder_of: FolderOf) -> None:
    """Configs are made and checked by these shares, without loading torch."""
    family, shares = family_of(folder_of(name), FLOAT8), dict[str, float]()
    for stage, prepared in PREPARE.items():
        networks = [prepared(each, family.options, device=torch.device("meta")) for each in true_networks(name, family, stage)]
        shares[stage] = bytes_of(networks) / bytes_in_bfloat16(networks)
    assert family.float8_fractions == pytest.approx(shares, abs=0.01)
