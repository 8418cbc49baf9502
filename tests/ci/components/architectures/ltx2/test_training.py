"""LTX-2 learns from clips, and diffusers loads what it learnt and computes the same."""

import re
from functools import cache
from pathlib import Path
from typing import Any, cast

import pytest
import torch
from diffusers.loaders.lora_pipeline import LTX2LoraLoaderMixin
from diffusers.models.transformers.transformer_ltx2 import LTX2VideoTransformer3DModel
from safetensors.torch import load_file

from aiprod.training.data.check import Clip
from aiprod.training.data.rows import Row
from aiprod.training.engine.adapters import Adapters
from aiprod.training.finetune.planner import fit_memory, make_recipe, plan_run
from aiprod.training.finetune.run import train_run
from aiprod_components.architectures.ltx2.family import LTX2Family
from aiprod_components.architectures.ltx2.training import TRAINING, LTX2Network
from aiprod_components.errors import AiprodError
from aiprod_components.families.training import Placement
from aiprod_components.kernels.float8 import FP8_DTYPE
from aiprod_components.lora.files import read_lora, weight_shapes
from aiprod_components.tensors import PromptEmbeds
from testbed.models.tiny_ltx2 import AUDIO_WIDTH, WIDTH
from tests.support.aiprod.training.awkward import moving, tone, write
from tests.support.aiprod.training.runs import Quiet
from tests.support.components.architectures.ltx2.desk import family_of
from tests.support.components.architectures.ltx2.fixtures import FolderOf
from tests.support.components.architectures.ltx2.runs import CPU, TINY, VIDEO

LAYERS = TRAINING.layers["video"]


def answer(network: LTX2Network, *, with_sound: bool = False) -> torch.Tensor:
    """What it predicts for some noise."""
    generator = torch.Generator().manual_seed(0)
    noisy = torch.randn(1, 128, 3, 2, 2, generator=generator)
    embeds, audio_embeds = (torch.randn(1, 8, width, generator=generator) for width in (WIDTH, AUDIO_WIDTH))
    prompt = PromptEmbeds(embeds, torch.ones(1, 8, dtype=torch.bool), audio_embeds=audio_embeds)
    audio = torch.randn(1, 18, 128, generator=generator) if with_sound else None
    with torch.no_grad():
        return network.predict(
            noisy, levels=torch.full((1, 1, 3, 2, 2), 0.7), prompts=[prompt], video=VIDEO, reference=None, noisy_audio=audio
        )


@pytest.mark.parametrize("control", [pytest.param(None, marks=pytest.mark.slow), "canny"])
def test_diffusers_loads_the_whole_lora_and_computes_the_same(
    control: str | None, folder_of: FolderOf, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path / "cache"))
    monkeypatch.setenv("AIPROD_DATA", str(tmp_path / "data"))
    write(tmp_path / "clips/a.mp4", moving(17), samples=tone(0, 1))
    extra: dict[str, Any] = {"samples": {"count": 1, "every": 5}}
    if control is not None:
        extra = {"kind": "control", "reference": {"control": control, "downscale": 2}}
    weights = folder_of("2.3" if control else "2.5")  # which makes samples in eight steps
    run = plan_run(tmp_path / "clips", TINY | extra | {"weights": str(weights)}, folder=tmp_path / "run", watcher=Quiet())
    file = train_run(run, watcher=Quiet())

    assert [sample.parent.name for sample in sorted(file.parent.rglob("*.mp4"))] == ([] if control else ["000005", "without"])
    family = family_of(weights, precision="float32", loras=str(file.parent))
    assert (family.lora("zorb").control, family.lora("zorb").downscale) == (control, 1 if control is None else 2)
    ours, theirs = (LTX2Network(family, Placement(CPU)) for _ in range(2))
    before = answer(ours, with_sound=True)
    Adapters(ours.module, modules=TRAINING.layers["both"], rank=2).set_lora(read_lora(file))
    state = LTX2LoraLoaderMixin.lora_state_dict(cast(Any, load_file(file)))
    cast(Any, theirs.module).load_lora_adapter(state, prefix="transformer")
    loaded = [name for name, _ in theirs.module.named_parameters() if "lora_" in name]
    assert len(loaded) == len(state) == len(load_file(file))
    assert all(re.fullmatch(r"diffusion_model\.transformer_blocks\.[\w.]+\.lora_[AB]\.weight", key) for key in load_file(file))
    torch.testing.assert_close(answer(ours, with_sound=True), answer(theirs, with_sound=True), rtol=1e-4, atol=1e-5)
    assert (answer(ours, with_sound=True) - before).abs().max() > 1e-3


@pytest.mark.parametrize("version", ["2.3", pytest.param("2.5", marks=pytest.mark.slow)])
def test_recomputing_blocks_and_keeping_weights_otherwise_leave_gradients_as_they_are(version: str, folder_of: FolderOf) -> None:
    """But for what float8 rounds."""
    gradients = list[torch.Tensor]()
    for checkpointing, precision, offloaded in (
        (False, "float32", False),
        (True, "float32", False),
        (True, "float32", True),
        (True, "float8", False),
        (True, "float8", True),
    ):
        family = family_of(folder_of(version), precision=precision)
        network = LTX2Network(family, Placement(CPU, checkpointing, offloaded))
        assert (cast(Any, network.module).transformer_blocks[0].attn1.to_q.weight.dtype == FP8_DTYPE) == (precision == "float8")
        torch.manual_seed(0)
        adapters = Adapters(network.module, modules=LAYERS, rank=2)
        with torch.enable_grad():
            torch.manual_seed(0)
            generator = torch.Generator().manual_seed(0)
            noisy = torch.randn(1, 128, 3, 2, 2, generator=generator)
            prompt = PromptEmbeds(torch.ones(1, 8, WIDTH), torch.ones(1, 8, dtype=torch.bool), audio_embeds=torch.ones(1, 8, AUDIO_WIDTH))
            levels = torch.full((1, 1, 3, 2, 2), 0.7)
            network.predict(noisy, levels=levels, prompts=[prompt], video=VIDEO, reference=None).float().square().mean().backward()
        gradients.append(torch.cat([adapter.up.grad.flatten() for adapter in cast(Any, adapters.layers.values())]))
    plain, *exact, rounded, also_rounded = gradients
    for gradient in exact:
        torch.testing.assert_close(gradient, plain, rtol=1e-5, atol=1e-7)
    for gradient in (rounded, also_rounded):
        assert torch.nn.functional.cosine_similarity(gradient, plain, dim=0) > 0.9


@pytest.mark.parametrize(
    ("memory", "way"), [(24, ("float8", True)), (32, ("float8", False)), (48, ("float8", False)), (80, (None, False)), (5, None)]
)
def test_small_gpus_have_the_weights_in_float8_or_in_main_memory(
    memory: float, way: tuple[str | None, bool] | None, folder_of: FolderOf, monkeypatch: pytest.MonkeyPatch
) -> None:
    """By the shapes of LTX-2 2.0, whose weights nobody needs for this."""
    shapes = full_shapes()
    monkeypatch.setattr(LTX2Family, "changeable_shapes", lambda family, name: shapes)
    family = family_of(folder_of("2.0"))
    clips = [Clip(Row("a.mp4", Path("a.mp4")), bucket=family.video, with_audio=True)]
    recipe = make_recipe({"data": "clips", "model": "ltx2", "device": "cuda", "memory": memory, "layers": "both"}, family)
    if way is None:
        with pytest.raises(AiprodError, match=r"[\d.]+ GB on cuda.* 5 GB.*size.num_frames"):
            fit_memory(recipe, family, clips)
    else:
        fitted, _ = fit_memory(recipe, family, clips)
        assert (fitted.stored_as, fitted.offloaded) == way


@pytest.mark.parametrize(
    ("user_settings", "said"),
    [({"kind": "full", "fetched": True, "sharded": True}, "without sharding"), ({"trained_as": "bfloat16"}, "trained_as is for --full")],
)
def test_a_way_to_keep_weights_that_does_not_suit_the_run_is_refused(user_settings: dict[str, Any], said: str, folder_of: FolderOf) -> None:
    with pytest.raises(AiprodError, match=said):
        make_recipe({"data": "clips", **user_settings}, family_of(folder_of("2.3")))


@cache
def full_shapes() -> dict[str, tuple[int, ...]]:
    with torch.device("meta"):
        return weight_shapes(LTX2VideoTransformer3DModel())
