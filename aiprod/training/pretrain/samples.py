"""Make samples during pretraining: the VAE's reconstructions, and videos from the denoiser in each phase.

They use the networks that are already on the device, since a small GPU has no memory for the serving stages.
"""

import random
from collections.abc import Sequence
from pathlib import Path
from statistics import fmean

import torch

from aiprod.training.objectives.flow import FlowObjective
from aiprod.training.objectives.trajectories import Teacher
from aiprod.training.pretrain.encoded import decode, encode
from aiprod.training.pretrain.footage import Span, spread
from aiprod.training.pretrain.part_recipes import TEACHER_PACE
from aiprod.training.pretrain.pixels import FrameReader, Frames
from aiprod.training.pretrain.quality import Likeness, likeness
from aiprod.training.pretrain.recipe import ModelRecipe
from aiprod_components.files.user_files import write_file
from aiprod_components.media.frames import to_bytes
from aiprod_components.media.output.encode import encode_chunks
from aiprod_components.models.aiprod_v2.video_vae import VideoVAE, VideoVAEConfig
from aiprod_components.models.checkpoint import load_model

MEASURED = 4  # number of held-out spans (pieces of clips) on which the VAE is measured
SHOWN = 2  # number of videos that are saved each time
SAMPLINGS = 10  # a phase makes samples at most once in each of this many equal intervals, and at its end
TRUE, DECODED = "true", "decoded"  # subfolders for the original clips and their reconstructions


@torch.inference_mode()
def measure_vae(weights: Path, spans: Sequence[Span], reader: FrameReader, *, folder: Path, device: torch.device) -> Likeness:
    """Return how well the VAE in `weights` reconstructs held-out spans, and write some of them beside their reconstructions."""
    vae = load_model(VideoVAE, VideoVAEConfig, weights / "vae").to(device)
    found = list[Likeness]()
    for number, span in enumerate(spread(spans, MEASURED)):
        true = reader.frames(span)
        decoded = to_bytes(decode(vae, encode(vae, true, device=device)))[0]
        found.append(likeness(decoded, true))
        for name, frames in ((TRUE, true), (DECODED, decoded)) if number < SHOWN else ():
            _write(frames, folder / name / f"{number}.mp4", frame_rate=span.video.frame_rate)
    return Likeness(*map(fmean, zip(*found, strict=True)))


class PhaseSampler:
    """Generates videos for held-out captions during a phase of the denoiser, at stage 1's size and always from the same noise."""

    def __init__(self, recipe: ModelRecipe, objective: FlowObjective, *, folder: Path) -> None:
        model = recipe.sized.model
        self._objective = objective
        self._folder = folder
        # Distillation's teacher is reused as a plain guided sampler, with no given first frames.
        self._teacher = Teacher(objective.model, objective.prompts, model.distilled_sigmas, TEACHER_PACE, model.guidance_scale, 0.0)

    def sample_if_due(self, step: int) -> None:
        """Generate the videos if this is the phase's last step, or if the step's interval (see SAMPLINGS) has none yet."""
        steps = self._objective.recipe.schedule.steps
        made = [int(folder.name) for folder in self._folder.glob("[0-9]*")]
        if step >= steps or all(each * SAMPLINGS // steps != step * SAMPLINGS // steps for each in made):
            self._sample(self._folder / f"{step:06}")

    def _sample(self, folder: Path) -> None:
        objective = self._objective
        vae = load_model(VideoVAE, VideoVAEConfig, objective.workspace.weights / "vae").to(objective.device)
        for number, batch in enumerate(objective.source.held_out()[:SHOWN]):
            rng = random.Random(number)
            captions = batch.captions(rng)
            latents = self._teacher.walk(batch, captions, rng).latents[:, -1]
            frames = to_bytes(decode(vae, latents.float().to(objective.device)).float())[0]
            _write(frames, folder / f"{number}.mp4", frame_rate=batch.video.frame_rate)
            write_file(folder / f"{number}.txt", captions[0].encode(errors="replace"))


def _write(frames: Frames, file: Path, *, frame_rate: float) -> None:
    file.parent.mkdir(parents=True, exist_ok=True)
    write_file(file, encode_chunks([frames[None]], frame_rate=frame_rate))
