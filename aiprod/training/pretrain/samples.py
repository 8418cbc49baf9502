"""Write sample videos that show how pretraining is going.

The VAE's samples are reconstructions of held-out clips. The denoiser's samples are generated during each phase of
its training. Sampling uses the denoiser that is already on the device, since a small GPU has no memory left for
the stages that serve a model.
"""

import random
from collections.abc import Sequence
from pathlib import Path
from statistics import fmean

import torch

from aiprod.training.objectives.flow import FlowObjective
from aiprod.training.objectives.trajectories import Teacher
from aiprod.training.pretrain.encoded import decode, encode
from aiprod.training.pretrain.footage import Span, pick_varied_spans
from aiprod.training.pretrain.part_recipes import TEACHER_STEPS_PER_STEP
from aiprod.training.pretrain.pixels import FrameReader, Frames
from aiprod.training.pretrain.quality import Similarity, measure_similarity
from aiprod.training.pretrain.recipe import ModelRecipe
from aiprod_components.files.user_files import write_file
from aiprod_components.media.frames import to_bytes
from aiprod_components.media.output.encode import encode_chunks
from aiprod_components.models.aiprod_v2.video_vae import VideoVAE, VideoVAEConfig
from aiprod_components.models.checkpoint import load_model

NUM_MEASURED_SPANS = 4  # number of held-out spans (pieces of clips) on which the VAE is measured
NUM_SAVED_VIDEOS = 2  # number of videos that are saved each time
# A phase's steps are divided into this many equal intervals. Samples are made at most once in each interval,
# and also at the end of the phase.
SAMPLE_INTERVALS = 10
ORIGINAL_FOLDER, DECODED_FOLDER = "true", "decoded"  # subfolders for the original clips and their reconstructions


@torch.inference_mode()
def measure_vae(weights: Path, spans: Sequence[Span], reader: FrameReader, *, folder: Path, device: torch.device) -> Similarity:
    """Return how well the VAE in `weights` reconstructs held-out spans, and write some of them beside their reconstructions."""
    vae = load_model(VideoVAE, VideoVAEConfig, weights / "vae").to(device)
    similarities = list[Similarity]()
    for number, span in enumerate(pick_varied_spans(spans, NUM_MEASURED_SPANS)):
        original = reader.frames(span)
        decoded = to_bytes(decode(vae, encode(vae, original, device=device)))[0]
        similarities.append(measure_similarity(decoded, original))
        if number < NUM_SAVED_VIDEOS:
            for name, frames in ((ORIGINAL_FOLDER, original), (DECODED_FOLDER, decoded)):
                _write_video(frames, folder / name / f"{number}.mp4", frame_rate=span.video.frame_rate)
    return Similarity(*map(fmean, zip(*similarities, strict=True)))  # the mean of each field


class PhaseSampler:
    """Generates videos for held-out captions during a phase of the denoiser, at stage 1's size and always from the same noise."""

    def __init__(self, recipe: ModelRecipe, objective: FlowObjective, *, folder: Path) -> None:
        model = recipe.preset.model
        self._objective = objective
        self._folder = folder
        # `Teacher` is written for distillation, but serves here as a plain sampler with guidance. It takes
        # TEACHER_STEPS_PER_STEP Euler steps from each of the `distilled_sigmas` to the next.
        # The 0.0 is the fraction of videos that start from a given first frame.
        self._teacher = Teacher(
            objective.model, objective.prompts, model.distilled_sigmas, TEACHER_STEPS_PER_STEP, model.guidance_scale, 0.0
        )

    def sample_if_due(self, step: int) -> None:
        """Generate the videos at the phase's last step, or if the interval that contains `step` has no samples yet."""
        steps = self._objective.recipe.schedule.steps
        sampled_steps = [int(folder.name) for folder in self._folder.glob("[0-9]*")]  # a folder is named after its step
        # `step * SAMPLE_INTERVALS // steps` is the index of a step's interval.
        if step >= steps or all(earlier * SAMPLE_INTERVALS // steps != step * SAMPLE_INTERVALS // steps for earlier in sampled_steps):
            self._sample(self._folder / f"{step:06}")

    def _sample(self, folder: Path) -> None:
        objective = self._objective
        vae = load_model(VideoVAE, VideoVAEConfig, objective.workspace.weights / "vae").to(objective.device)
        for number, batch in enumerate(objective.source.held_out()[:NUM_SAVED_VIDEOS]):
            rng = random.Random(number)
            captions = batch.captions(rng)
            latents = self._teacher.sample(batch, captions, rng).latents[:, -1]
            frames = to_bytes(decode(vae, latents.float().to(objective.device)).float())[0]
            _write_video(frames, folder / f"{number}.mp4", frame_rate=batch.video.frame_rate)
            write_file(folder / f"{number}.txt", captions[0].encode(errors="replace"))


def _write_video(frames: Frames, file: Path, *, frame_rate: float) -> None:
    file.parent.mkdir(parents=True, exist_ok=True)
    write_file(file, encode_chunks([frames[None]], frame_rate=frame_rate))
