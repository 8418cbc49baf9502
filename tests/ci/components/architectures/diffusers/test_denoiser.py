"""The denoiser of diffusers' models works in another's loop, and is watched, stopped and asked again like the others."""

from collections.abc import Callable
from types import SimpleNamespace
from typing import Any, cast

import pytest
import torch
import torch.nn.functional as F
from einops import rearrange
from torch import nn

from aiprod_components.architectures import make_family
from aiprod_components.architectures.hf import preview
from aiprod_components.architectures.hf.preview import fit_colour_map, photographic_noise
from aiprod_components.calls import Sample
from aiprod_components.errors import CancelledError, ConfigError, NumericalError
from aiprod_components.local import LocalStages, NoProgress
from aiprod_components.pipelines import parse_request
from aiprod_components.plan import fill
from aiprod_components.stages import make_stage
from deployments.replica.execution.stage_thread import StageThread
from deployments.replica.execution.task import Task
from deployments.replica.progress import CallProgress
from tests.support.components.architectures.diffusers.decoding import LATENTS
from tests.support.components.architectures.diffusers.fixtures import FolderOf

CPU = torch.device("cpu")
ASKED = {"prompt": "a red ball", "num_frames": 5, "height": 64, "width": 64, "num_inference_steps": 4, "seed": 3}


class Work:
    """A denoiser and a call to it."""

    def __init__(self, folder: str, **fields: Any) -> None:
        family = make_family("it", weights=folder, precision="float32")
        stages, plan = LocalStages(family, device=CPU), parse_request({**ASKED, **fields}, family=family).plan(family)
        prompt, draft, _ = plan.steps
        self.call = cast(Sample, fill(draft.call, {"prompt": stages["text_encoder"].run(prompt.call, NoProgress())}))
        self.stage: Any = stages["denoiser"]


@pytest.fixture(scope="module")
def _no_previews() -> None:
    """Override the fixture that turns previews off."""


@pytest.fixture(scope="module")
def work(folder_of: FolderOf) -> Work:
    """With previews, though the latents of random weights are no colours."""
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(preview, "MIN_EXPLAINED_VARIANCE", float("-inf"))
        return Work(str(folder_of("wan-2.2-a14b")))


def take_turn(work, progress):
    return StageThread("denoiser").submit_task(Task(work.call, lambda: work.stage, progress=progress)).result()


def stopped_after(steps: int) -> CallProgress:
    """Progress of which nobody wants to know more than these steps."""
    progress = CallProgress(count_step=lambda: counted.append(1) or (progress.stop() if len(counted) == steps else None))
    counted: list[int] = []
    return progress


def test_every_step_is_reported_and_shown(work: Work, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("deployments.replica.progress.REPORT_SECONDS", 0.0)
    reports: list[tuple[int, int]] = []
    shown: list[torch.Tensor] = []
    progress = CallProgress(lambda done, total: reports.append((done, total)), show_preview=shown.append)
    take_turn(work, progress)
    assert reports == [(1, 4), (2, 4), (3, 4), (4, 4)] and progress.batch_sizes == [1, 1, 1, 1]
    assert [(frames.shape, frames.dtype) for frames in shown] == [((2, 8, 8, 3), torch.uint8)] * 4


def test_previews_are_made_of_packed_latents_too(folder_of: FolderOf, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(preview, "MIN_EXPLAINED_VARIANCE", float("-inf"))
    monkeypatch.setattr("deployments.replica.progress.REPORT_SECONDS", 0.0)
    work, shown = Work(str(folder_of("flux-dev")), num_frames=1), list[torch.Tensor]()
    progress = CallProgress(lambda done, total: None, show_preview=shown.append)
    take_turn(work, progress)
    assert [frames.shape for frames in shown] == [(1, 8, 8, 3)] * 4


@pytest.mark.slow
@pytest.mark.parametrize("name", [name for name in LATENTS if name != "flux-2-klein"])  # which has no previews
def test_colours_are_fitted_to_every_vae(name: str, folder_of: FolderOf, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(preview, "MIN_EXPLAINED_VARIANCE", float("-inf"))
    vae: Any = make_family("it", weights=str(folder_of(name)), precision="float32").load("vae")
    colours = fit_colour_map(vae)
    assert colours is not None
    assert colours.channels == (vae.config.get("z_dim") or vae.config["latent_channels"])


def test_a_cancelled_call_ends_within_its_step_and_leaves_nothing_behind(work: Work) -> None:
    before = work.stage.run(work.call, NoProgress()).data
    with pytest.raises(CancelledError, match="cancelled after step 2 of 4"):
        take_turn(work, stopped_after(2))
    assert torch.equal(work.stage.run(work.call, NoProgress()).data, before)


def test_numbers_that_overflow_are_refused(work: Work) -> None:
    with pytest.raises(NumericalError, match="lower guidance_scale"):
        work.stage.run(Sample(**{**vars(work.call), "guidance_scale": float("inf")}), NoProgress())


def test_weights_kept_in_float8_give_nearly_the_same(work: Work, folder_of: FolderOf) -> None:
    family = make_family("wan", weights=str(folder_of("wan-2.2-a14b")), precision="float8")
    narrow = make_stage("denoiser", family, device=CPU)
    ((wide,), _), ((latents,), _) = (stage.run(work.call, NoProgress()).open(CPU) for stage in (work.stage, narrow))
    assert F.cosine_similarity(wide.flatten(), latents.flatten(), dim=0) > 0.95


def test_offloading_needs_a_gpu(folder_of: FolderOf) -> None:
    family = make_family("wan", weights=str(folder_of("wan-2.1")), offload="group")
    with pytest.raises(ConfigError, match=r"offload: group.*cpu"):
        make_stage("denoiser", family, device=CPU)


class Blocks(nn.Module):
    """In the place of a trained VAE: `hide` turns the mean colour of each 8 x 8 pixels into the four channels of a latent."""

    def __init__(self, hide: Callable[[torch.Tensor], torch.Tensor]) -> None:
        super().__init__()
        self.config = {"scaling_factor": 0.5, "latents_mean": [0.1, 0.2, 0.3, 0.4]}
        self.kernel, self._hide = nn.Parameter(torch.zeros(1, 1, 1, 1, 1)), hide

    def encode(self, frames: torch.Tensor) -> Any:
        latents = self._hide(F.avg_pool3d(frames, (1, 8, 8)))
        return SimpleNamespace(latent_dist=SimpleNamespace(mode=lambda: latents))


def test_previews_have_the_colours_of_the_latents() -> None:
    mixed = torch.randn(4, 3, generator=torch.Generator().manual_seed(1))
    vae = Blocks(lambda colours: torch.einsum("kc,bcthw->bkthw", mixed, colours))
    colours = fit_colour_map(vae)
    assert colours is not None
    image = photographic_noise(9, 64)[-1:]
    shown = colours.frames(preview.normalize(vae, vae.encode(image * 2 - 1).latent_dist.mode()))
    expected = rearrange(F.avg_pool3d(image, (1, 8, 8)) * 255, "1 c t h w -> t h w c")
    assert (shown.float() - expected).abs().max() <= 1


def test_latents_that_are_no_colours_are_not_shown() -> None:
    assert fit_colour_map(Blocks(lambda colours: (1000 * colours.sum(1, keepdim=True)).sin().expand(-1, 4, -1, -1, -1))) is None
