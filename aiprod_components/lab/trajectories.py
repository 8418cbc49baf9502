"""Let the denoiser sample guided trajectories, and keep their latents at the noise levels of a student with fewer steps.

The teacher takes `pace` steps for each step of the student, so the student's noise levels are among its own. The seed of a trajectory
determines its scene, caption and noise, and whether its first latent frame is given.
"""

from dataclasses import dataclass
from pathlib import Path
from typing import cast

import torch
from jaxtyping import Bool, Float
from torch import Tensor

from aiprod_components.architectures.aiprod.denoiser import Denoiser
from aiprod_components.architectures.aiprod.family import AiprodFamily
from aiprod_components.architectures.aiprod.state import FlowState, Stream
from aiprod_components.architectures.aiprod.text_encoder import PromptEncoder
from aiprod_components.calls import Denoise, EncodePrompt, Pin, Sampling
from aiprod_components.diffusion.schedulers import shifted_flow
from aiprod_components.families.base import Family
from aiprod_components.lab.dataset import clips_of, scenes_of
from aiprod_components.lab.latent_cache import open_sampled
from aiprod_components.lab.world.captions import write_caption
from aiprod_components.lab.world.grammar import LANGUAGES
from aiprod_components.lab.world.scenes import SceneMix
from aiprod_components.local import NoProgress
from aiprod_components.media.frames import to_unit
from aiprod_components.models.video_vae import VideoVAE
from aiprod_components.tensors import Latents
from aiprod_components.training.precision import autocast, fastest_dtype
from aiprod_components.training.tuning.loop import step_rng
from aiprod_components.values import VideoShape

BATCH = 16


@dataclass(frozen=True)
class Trajectories:
    """Latents of trajectory n at the student's k-th noise level, and whether its first latent frame was given."""

    latents: Float[Tensor, "N K C T H W"]
    pinned: Bool[Tensor, " N"]


@dataclass(frozen=True)
class TrajectorySet:
    """`count` trajectories with the family's defaults. Its `repr` is part of the cache's name."""

    count: int
    video: VideoShape
    mix: SceneMix
    student_steps: int
    pace: int
    english_share: float
    pinned_share: float

    def pinned(self, row: int) -> bool:
        """Whether the first latent frame is given. Uses random numbers of its own, so it does not correlate with the scene."""
        return step_rng(11, row).random() < self.pinned_share

    def caption(self, row: int) -> str:
        """Return the caption for both teacher and student."""
        rng = step_rng(7, row)
        language = "en" if rng.random() < self.english_share else rng.choice(LANGUAGES)
        return write_caption(scenes_of([row], mix=self.mix)[0], language=language, rng=rng, drop=rng.random() * 0.3).text


def open_trajectories(folder: Path, wanted: TrajectorySet, *, family: Family, device: torch.device) -> Trajectories:
    """Read the trajectories from `folder`, or let the family's denoiser sample them, which can be interrupted and resumed."""
    if family.weights is None:
        raise ValueError("distillation needs a trained denoiser; name the folder of its weights")
    teacher = _Teacher(wanted, family=family, device=device)
    return Trajectories(
        **open_sampled(folder / "trajectories", wanted, teacher.walk, count=wanted.count, batch=BATCH, weights=family.weights)
    )


class _Teacher:
    def __init__(self, wanted: TrajectorySet, *, family: Family, device: torch.device) -> None:
        self._wanted, self._family, self._device = wanted, family, device
        self._denoiser = Denoiser(cast(AiprodFamily, family), device=device)
        self._text = PromptEncoder(family, device=device)
        self._vae = cast(VideoVAE, family.load("vae")).to(device)

    def walk(self, rows: range) -> dict[str, Tensor]:
        wanted = self._wanted
        pinned = [wanted.pinned(row) for row in rows]
        states = [self._denoiser.start(self._call(row, pinned=given)) for row, given in zip(rows, pinned, strict=True)]
        seen = [self._latents(states)]
        with autocast(self._device.type, fastest_dtype(self._device.type)):
            while states[0].done < states[0].total:
                states = self._denoiser.step(states)
                if states[0].done % wanted.pace == 0:
                    seen.append(self._latents(states))
        return {"latents": torch.stack(seen, dim=1).half(), "pinned": torch.tensor(pinned)}

    def _latents(self, states: list[FlowState]) -> Tensor:
        return torch.cat([cast(Stream, state.pictures).x for state in states]).float().cpu()

    def _call(self, row: int, *, pinned: bool) -> Denoise:
        wanted, sampling = self._wanted, self._family.sampling
        shift = sampling.shift.at(self._family.grid.tokens_of(wanted.video))
        sigmas = shifted_flow(wanted.student_steps * wanted.pace, shift=shift)
        prompt = self._text.run(EncodePrompt(wanted.caption(row), ""), NoProgress())
        pins = (Pin(Latents(self._first_frame(row)), 0, 1.0),) if pinned else ()
        return Denoise(prompt, wanted.video, Sampling(sigmas, sampling.guidance, row), pins)

    @torch.inference_mode()
    def _first_frame(self, row: int) -> Tensor:
        still = clips_of(scenes_of([row], mix=self._wanted.mix), num_frames=1, size=self._wanted.video.height)
        return self._vae.encode(to_unit(still).to(self._device)).cpu()
