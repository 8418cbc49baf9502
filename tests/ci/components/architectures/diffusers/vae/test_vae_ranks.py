"""Ranks that share a VAE's tiles make the frames of one process, bit by bit."""

import json
import multiprocessing
import shutil
from collections.abc import Iterator
from concurrent.futures import ProcessPoolExecutor
from contextlib import closing, contextmanager
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest
import torch
from torch import nn

from aiprod_components.architectures import make_family
from aiprod_components.architectures.diffusers.parts import load_part
from aiprod_components.architectures.ltx2 import tiles
from aiprod_components.calls import DecodeVideo
from aiprod_components.devices.vae_memory import NO_BUDGET
from aiprod_components.errors import CancelledError, ConfigError
from aiprod_components.local import LocalStages
from aiprod_components.plan import fill
from aiprod_components.stages import make_stage
from aiprod_components.stages.distributed.rank_group import Ranks
from aiprod_components.stages.video_file import in_bytes
from aiprod_components.tensors import Latents
from aiprod_components.values import VideoShape
from deployments.config.settings import FamilyArgs
from deployments.messages.orders import Order
from tests.support.components.architectures.diffusers.decoding import LATENTS, Cancelling, call_for, frames_of
from tests.support.components.architectures.diffusers.fixtures import FolderOf
from tests.support.components.architectures.ltx2.rank_processes import RankProcess
from tests.support.graph import TIMEOUT
from tests.support.parameters import slow_but
from tests.support.rank_actors import followers, serving_with_ranks
from tests.support.small_videos import CPU, plan_small_video, run_steps
from tests.support.tiny_models import make_folder


@contextmanager
def decoder_calls() -> Iterator[list[nn.Module]]:
    """Collect the calls of the middle blocks of VAEs in this process: one for each call of a decoder."""
    calls: list[nn.Module] = []
    with nn.modules.module.register_module_forward_hook(lambda each, *_: calls.append(each) if "MidBlock" in type(each).__name__ else None):
        yield calls


@pytest.mark.parametrize("name", slow_but(LATENTS, "flux-dev"))
def test_ranks_decode_as_diffusers_does_with_tiles(name: str, folder_of: FolderOf) -> None:
    count = 3 if name == "wan-2.2-5b" else 2
    precision = "bfloat16" if name == "flux-dev" else "float32"  # a CPU convolves videos slowly in bfloat16
    family: Any = make_family("it", weights=str(folder_of(name)), tiling="always", precision=precision, reference=True)
    call, vae = call_for(family, name), load_part(family, "vae")
    vae.enable_tiling()
    args, kwargs = call.clips[0].open(CPU)  # type: ignore[union-attr]
    with torch.inference_mode(), decoder_calls() as alone:
        decoded = vae.decode(*args, **kwargs)[0]
    expected = torch.cat([*in_bytes(decoded if decoded.ndim == 5 else decoded.unsqueeze(2))], dim=1)
    with closing(make_stage("vae_decoder", family, device=CPU, ranks=Ranks(count, RankProcess, 120.0))) as shared:
        with decoder_calls() as own:
            assert torch.equal(frames_of(shared, call), expected)
        assert 0 < len(own) < len(alone) and expected.float().std() > 1
        if name == "flux-dev":
            assert torch.equal(frames_of(shared, call), expected), "the next video"


@pytest.mark.slow
@pytest.mark.parametrize(("name", "count"), [("wan-2.2-5b", 3), ("ltx-video-0.9.1", 2)])
def test_ranks_decode_chosen_tiles_as_one_process_does_also_after_a_cancelled_video(name: str, count: int, folder_of: FolderOf) -> None:
    family = make_family("it", weights=str(folder_of(name)), precision="float32")
    call = call_for(family, name)
    expected = frames_of(make_stage("vae_decoder", replace(family, vae_budget=NO_BUDGET), device=CPU), call)  # two tiles
    with closing(make_stage("vae_decoder", family, device=CPU, ranks=Ranks(count, RankProcess, 120.0))) as shared:
        with pytest.raises(CancelledError), torch.inference_mode():
            list(shared.frames(call, Cancelling(at=1)))
        assert torch.equal(frames_of(shared, call), expected)


@pytest.mark.slow
def test_ranks_decode_ltx2_s_tiles_as_one_process_does(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(tiles, "FIXED_TILE", tiles.TileSize(frames=3, side=3, overlap_frames=2, overlap_side=1))
    make_folder(tmp_path / "ltx2", "2.3")
    family = make_family("ltx2", weights=str(tmp_path / "ltx2"), tiling="always", precision="float32", cache=0.1)
    latents = torch.randn(1, 4, 2, 7, 128, generator=torch.Generator().manual_seed(0)).permute(0, 4, 1, 2, 3)
    call = DecodeVideo((Latents(latents),), VideoShape(num_frames=25, height=64, width=224, frame_rate=24.0))
    with decoder_calls() as alone:
        expected = frames_of(make_stage("vae_decoder", family, device=CPU), call)
    with closing(make_stage("vae_decoder", family, device=CPU, ranks=Ranks(2, RankProcess, 120.0))) as shared, decoder_calls() as own:
        assert torch.equal(frames_of(shared, call), expected)
    assert 3 * len(own) == 2 * len(alone) > 0


def test_ranks_are_refused_for_an_unknown_vae_and_without_tiles(folder_of: FolderOf, tmp_path: Path) -> None:
    with pytest.raises(ConfigError, match="share tiles, and it has tiling: never"):
        make_stage(
            "vae_decoder", make_family("it", weights=str(folder_of("wan-2.1")), tiling="never"), device=CPU, ranks=Ranks(2, RankProcess)
        )
    index = shutil.copytree(folder_of("wan-2.1"), tmp_path / "wan") / "model_index.json"
    index.write_text(json.dumps(json.loads(index.read_text()) | {"vae": ["diffusers", "AutoencoderTiny"]}))
    with pytest.raises(ConfigError, match=r"AutoencoderTiny.*placement_group_bundles"):
        make_stage("vae_decoder", make_family("it", weights=str(index.parent)), device=CPU, ranks=Ranks(2, RankProcess))


@pytest.mark.slow
@pytest.mark.timeout(3 * TIMEOUT)
def test_a_replica_with_two_bundles_makes_the_video_of_one_process(folder_of: FolderOf) -> None:
    args = {"name": "wan", "weights": str(folder_of("wan-2.1")), "tiling": "always"}
    family = FamilyArgs.model_validate(args).make()
    plan = plan_small_video(family, width=288)
    results, last = run_steps(plan, LocalStages(family, device=CPU)), plan.steps[-1]
    # In a process of its own: this one may hold a cluster already.
    with ProcessPoolExecutor(1, mp_context=multiprocessing.get_context("spawn")) as elsewhere:
        digest, ranks = elsewhere.submit(decode_on_serve, args, fill(last.call, results)).result()
    assert digest == results[last.name].frames_digest and ranks == 1


def decode_on_serve(args: dict[str, Any], call: DecodeVideo) -> tuple[str, int]:
    """Return the digest of the frames, and how many further ranks the replica has."""
    with serving_with_ranks(args, "vae_decoder") as handle:
        video = handle.run.remote(Order("video", call)).result(timeout_s=TIMEOUT).open()
        return video.frames_digest, len(followers())
