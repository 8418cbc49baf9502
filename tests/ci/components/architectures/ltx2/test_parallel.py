"""Two and four processes share a transformer and compute what one computes, up to rounding."""

from collections.abc import Iterator
from contextlib import contextmanager
from functools import partial
from typing import Any

import pytest
import torch
import torch.distributed as dist
from diffusers.models.transformers.transformer_ltx2 import LTX2VideoTransformer3DModel
from torch import Tensor

from aiprod_components.architectures.ltx2.blocks import fuse_blocks
from aiprod_components.architectures.ltx2.parallel import shard_tokens
from aiprod_components.errors import ConfigError, InvalidRequestError
from aiprod_components.local import LocalStages, NoProgress
from aiprod_components.stages import make_stage
from aiprod_components.stages.distributed.rank_group import Factory, RankGroup, Ranks
from testbed.models.tiny_ltx2 import TRANSFORMER, TRANSFORMER_23, TRANSFORMER_25, lively
from tests.support.components.architectures.ltx2.desk import family_of
from tests.support.components.architectures.ltx2.fixtures import FolderOf
from tests.support.components.architectures.ltx2.parallel import PROMPT, REQUESTS, TOLERANCE, apart, call_of, latents_apart
from tests.support.components.architectures.ltx2.rank_processes import CPU, RankProcess

CONFIGS = {"2.0": TRANSFORMER, "2.3": TRANSFORMER_23, "2.5": TRANSFORMER_25}


class PlannedRequest:
    """A tiny transformer."""

    def __init__(self, config: dict[str, Any], device: torch.device, *, is_fused: bool = True) -> None:
        self._transformer: Any = lively(lambda: LTX2VideoTransformer3DModel(**config), name="transformer", seed=0).to(device)
        if is_fused:
            fuse_blocks(self._transformer)
        self.computed = 0
        self._transformer.transformer_blocks[0].ff.register_forward_pre_hook(self._count)

    def share(self, group: dist.ProcessGroup) -> None:
        shard_tokens(self._transformer, group)

    def ask(self, arguments: dict[str, Any]) -> tuple[Tensor, Tensor]:
        return self._transformer(**arguments, return_dict=False)

    def _count(self, _module: Any, args: tuple[Tensor]) -> None:
        self.computed = args[0].shape[1]


def arguments_for(version: str, *, frames: int, height: int, width: int, rows: int = 2, per_token: bool = False) -> dict[str, Any]:
    """Draw the arguments of a forward pass for tokens on a grid, with ten tokens of text."""
    generator = torch.Generator().manual_seed(3)
    draw = partial(torch.randn, generator=generator)
    tokens, audio = frames * height * width, 7
    rope = LTX2VideoTransformer3DModel(**CONFIGS[version]).rope
    widths = (48, 48) if CONFIGS[version].get("use_prompt_embeddings", True) else (64, 32)
    sigma = 1000 * torch.rand(rows, generator=generator)
    return {
        "hidden_states": draw(rows, tokens, 128),
        "audio_hidden_states": draw(rows, audio, 128),
        "encoder_hidden_states": draw(rows, 10, widths[0]),
        "audio_encoder_hidden_states": draw(rows, 10, widths[1]),
        "timestep": sigma[:, None] * torch.rand(rows, tokens, generator=generator) if per_token else sigma,
        "audio_timestep": sigma,
        "sigma": sigma,
        "video_coords": rope.prepare_video_coords(rows, frames, height, width, CPU),
        "audio_num_frames": audio,
        "encoder_attention_mask": None,
        "use_cross_timestep": version != "2.0",
    }


@contextmanager
def group_of(recipe: Factory, count: int) -> Iterator[RankGroup]:
    group = RankGroup(recipe, Ranks(count, RankProcess, 60.0), device=CPU)
    try:
        yield group
    finally:
        group.close()


def cases(version: str) -> dict[str, dict[str, Any]]:
    """Kinds of forwards: with what a pass leaves out, with noise levels of tokens, of tokens that ranks can and cannot divide."""
    even, odd = (arguments_for(version, frames=2, height=2, width=3), arguments_for(version, frames=3, height=3, width=3))
    levels = arguments_for(version, frames=3, height=1, width=3, per_token=True)
    mask = torch.ones(2, 10)
    found = {
        "even": even,
        "odd": odd,
        "masked": odd | {"encoder_attention_mask": mask, "audio_encoder_attention_mask": mask},
        "isolated": odd | {"isolate_modalities": True},
        "levels": levels,
        "levels of frames": even | {"timestep": even["sigma"][:, None] * (torch.arange(12) >= 4)},
        "levels, isolated": levels | {"isolate_modalities": True},
        "attention": odd | {"video_self_attention_mask": torch.rand(2, 27, 27, generator=torch.Generator().manual_seed(1)) > 0.5},
    }
    if version != "2.0":
        found["perturbed"] = odd | {"spatio_temporal_guidance_blocks": [1]}
        found["half perturbed"] = odd | {"spatio_temporal_guidance_blocks": [1], "perturbation_mask": torch.tensor([0.0, 1.0])}
    if version == "2.5":
        found["keyframes"] = odd | {"video_keyframes_mask": torch.cat([torch.ones(2, 9, 1), torch.zeros(2, 18, 1)], dim=1)}
    return found


@pytest.mark.parametrize(("version", "ranks", "rope"), [("2.0", 2, "interleaved"), ("2.3", 2, "split"), ("2.5", 4, "split")])
@pytest.mark.slow
def test_ranks_compute_what_one_process_does(version: str, ranks: int, rope: str) -> None:
    recipe = partial(PlannedRequest, CONFIGS[version] | {"rope_type": rope})
    alone = recipe(CPU, is_fused=False)
    with group_of(recipe, ranks) as group, torch.inference_mode():
        found = {name: apart(group.call("ask", each), alone.ask(each)) for name, each in cases(version).items()}
    assert max(found.values()) < TOLERANCE, found


@pytest.mark.slow
def test_each_rank_computes_its_share_alone_and_fewer_tokens_than_ranks_are_refused() -> None:
    few, odd = arguments_for("2.3", frames=1, height=1, width=1), arguments_for("2.3", frames=3, height=3, width=3)
    with group_of(partial(PlannedRequest, TRANSFORMER_23), 2) as group, torch.inference_mode():
        with pytest.raises(InvalidRequestError, match=r"1 tokens.*2 ranks"):
            group.call("ask", few)
        group.call("ask", odd)
        assert group.local.computed == 14


def test_heads_that_ranks_cannot_divide_are_refused() -> None:
    transformer = PlannedRequest(TRANSFORMER_23, CPU)
    with pytest.raises(ConfigError, match=r"4 attention heads.*3 ranks.*1, 2, 4"):
        transformer.share(dist.ProcessGroup(0, 3))  # pyright: ignore[reportCallIssue]  # the stub knows the longer form alone


@pytest.mark.slow
def test_guided_drafts_are_the_same_by_two_ranks(folder_of: FolderOf) -> None:
    """Four passes a step; guidance makes differences of single forwards larger. Measured after two: at most 1.6e-6 apart."""
    family = family_of(folder_of("2.3"), variant="dev", precision="float32")
    stages = LocalStages(family, device=CPU)
    denoiser = make_stage("denoiser", family, device=CPU, ranks=Ranks(2, RankProcess, 60.0))
    found: dict[str, float] = {}
    for name, request in REQUESTS.items():
        call, alone = call_of("draft", PROMPT | {"negative_prompt": "blurry", "num_inference_steps": 1} | request, stages, family)
        found[name] = latents_apart(denoiser.run(call, NoProgress()), alone)
    denoiser.close()
    assert max(found.values()) < TOLERANCE, found


@pytest.mark.slow
def test_every_rank_of_the_refiner_has_its_lora(folder_of: FolderOf) -> None:
    family = family_of(folder_of("2.3"), precision="float32")
    request = PROMPT | {"pipeline": "distilled", "num_frames": 9, "height": 64, "width": 64}
    call, alone = call_of("refined", request, LocalStages(family, device=CPU), family)
    shared = make_stage("refiner", family, device=CPU, ranks=Ranks(2, RankProcess, 60.0))
    found = latents_apart(shared.run(call, NoProgress()), alone)
    shared.close()
    assert found < TOLERANCE


def test_a_stage_that_works_alone_says_so(folder_of: FolderOf) -> None:
    with pytest.raises(ConfigError, match=r"upsampler of ltx2.*placement_group_bundles"):
        make_stage("upsampler", family_of(folder_of("2.3"), precision="float32"), device=CPU, ranks=Ranks(2, RankProcess))
