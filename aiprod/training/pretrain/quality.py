"""Measure a pretrained model's quality on held-out clips, and make sample videos.

The model runs through the same stages as on a server. It is measured on spans, which are short pieces of the clips.
"""

import gc
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from statistics import fmean
from typing import Any, NamedTuple, cast

import torch
from einops import rearrange
from torch import Tensor

from aiprod.training.finetune.dataset import Watcher
from aiprod.training.pretrain.encoded import decode
from aiprod.training.pretrain.footage import Span, pick_varied_spans
from aiprod.training.pretrain.pixels import HELD_OUT_SPANS, FrameReader, Frames, half_resolution
from aiprod.training.pretrain.planner import ModelRun
from aiprod.training.pretrain.progress import SAMPLES_FOLDER
from aiprod.training.pretrain.stage_2 import BICUBIC, Candidate, Comparison, Schedule, candidate_schedules
from aiprod_components.architectures import make_family
from aiprod_components.calls import EncodeFrames, EncodePrompt, Guidance, Refine, Sampling, Upsample
from aiprod_components.evaluation import compare_videos
from aiprod_components.families.base import Family
from aiprod_components.families.model_file import FAMILY
from aiprod_components.files.user_files import write_file
from aiprod_components.local import LocalStages, NoProgress, run_plan
from aiprod_components.media.frames import resized, to_bytes
from aiprod_components.media.output.encode import encode_chunks
from aiprod_components.models.aiprod_v2.video_vae import VideoVAE
from aiprod_components.models.lpips import LPIPS, load_lpips
from aiprod_components.pipelines import parse_request
from aiprod_components.stages.base import Stage
from aiprod_components.tensors import Frames as Pixels
from aiprod_components.tensors import Latents
from aiprod_components.values import VideoShape

# Number of videos that are generated from held-out captions. If FVD is computed, one is generated for every measured span.
NUM_SAMPLE_VIDEOS = 4
# Max number of spans to measure if FVD or LPIPS is computed. Otherwise the limit is that of validation, HELD_OUT_SPANS.
MAX_FVD_LPIPS_SPANS = 64


class Similarity(NamedTuple):
    """Measures how close frames are to the true ones."""

    psnr: float
    ssim: float

    def describe(self) -> str:
        return f"PSNR {self.psnr:.2f} dB, SSIM {self.ssim:.3f}"


@dataclass(frozen=True)
class Quality:
    """Holds the mean metrics over `spans` held-out spans."""

    spans: int
    vae: Similarity  # the VAE's reconstruction
    # For the next three metrics, a span's half-resolution latents are brought to full resolution in three ways.
    # Each result is compared with the span's true frames.
    enlarged: Similarity  # decoded, and enlarged bicubically
    upsampled: Similarity  # through the latent upsampler
    refined: Similarity  # as the model serves it, usually through the upsampler and the refiner
    lpips: float | None  # LPIPS of the VAE's reconstructions; None without AlexNet's weights
    fvd: float | None  # FVD of videos generated from the spans' captions; None without I3D's weights


def measure_similarity(frames: Frames, reference: Frames) -> Similarity:
    """Return the PSNR and SSIM of `frames` against `reference`. Frames are compared one by one, since a clip in float32 takes gigabytes."""
    from torchmetrics.functional.image import structural_similarity_index_measure

    errors, similarities = list[float](), list[float]()
    for pair in zip(frames, reference, strict=True):
        one, other = (rearrange(frame, "h w c -> 1 c h w") / 255 for frame in pair)
        errors.append((one - other).square().mean().item())
        similarities.append(cast(Tensor, structural_similarity_index_measure(one, other, data_range=1.0)).item())
    mean_squared_error = torch.tensor(fmean(errors)).clamp(min=1e-10)  # equal frames get 100 dB, not infinity
    psnr = -10 * mean_squared_error.log10().item()
    return Similarity(psnr, fmean(similarities))


class SingleLoadedStage:
    """Provides stages by name, but keeps only the last one loaded. For the full-size model, all stages together fill an 8 GB GPU."""

    def __init__(self, family: Family, *, device: torch.device) -> None:
        self._make = partial(LocalStages, family, device=device)
        self._name = ""
        self._stages = self._make()

    def __getitem__(self, name: str) -> Stage[Any, Any]:
        if name != self._name:
            self._name = name
            self._stages = self._make()
            gc.collect()  # hooks hold their networks in cycles
        return self._stages[name]


class Examiner:
    """Runs the stages of a finished model in this process. On a GPU that `is_small`, one is loaded at a time."""

    def __init__(self, model: Path, *, device: torch.device, is_small: bool = False) -> None:
        self._family = make_family(FAMILY, weights=str(model))
        self._stages = (SingleLoadedStage if is_small else LocalStages)(self._family, device=device)
        self._vae = cast(VideoVAE, self._family.load("vae")).to(device)
        self._device = device

    def reconstruct(self, frames: Frames, *, frame_rate: float) -> Frames:
        return self._decode(self._encode(frames, frame_rate))

    def enlarge(self, frames: Frames, caption: str, *, frame_rate: float) -> tuple[Frames, Frames, Frames]:
        """Return what interpolation, the upsampler, and stage 2 after it make of the frames' latents at half resolution."""
        schedules = (BICUBIC, None, self._family.sampling.refinement_sigmas)
        enlarged, upsampled, refined = self.refine(frames, caption, schedules, frame_rate=frame_rate)
        return enlarged, upsampled, refined

    def refine(self, frames: Frames, caption: str, schedules: Sequence[Schedule | None], *, frame_rate: float) -> Iterator[Frames]:
        """Yield what each schedule of stage 2 makes of the frames' latents at half resolution. None yields the upsampler's result."""
        video = VideoShape(len(frames), frames.shape[1], frames.shape[2], frame_rate)
        draft = self._encode(half_resolution(frames), frame_rate)
        doubled = self._run(Upsample(draft, video))
        prompt = self._run(EncodePrompt(caption, None))
        for sigmas in schedules:
            if sigmas is None:
                yield self._decode(doubled)
            elif sigmas == BICUBIC:
                yield resized(self._decode(draft), height=video.height, width=video.width)
            else:
                yield self._decode(self._run(Refine(prompt, doubled, video, Sampling(sigmas, Guidance(), 0))))

    def generate(self, prompt: str, *, seed: int) -> bytes:
        """Return the mp4 of the default pipeline."""
        plan = parse_request({"prompt": prompt, "seed": seed}, family=self._family).plan(self._family)
        return run_plan(plan, stages=self._stages).data

    def _encode(self, frames: Frames, frame_rate: float) -> Latents:
        return self._run(
            EncodeFrames(Pixels(frames[None], frame_rate), VideoShape(len(frames), frames.shape[1], frames.shape[2], frame_rate))
        )

    @torch.inference_mode()
    def _decode(self, latents: Latents) -> Frames:
        return to_bytes(decode(self._vae, latents.video.to(self._device)))[0]

    def _run(self, call: Any) -> Any:
        return self._stages[call.stage].run(call, NoProgress())


def compare_schedules(run: ModelRun, reader: FrameReader, watcher: Watcher) -> Comparison:
    """Measure the candidates for stage 2's schedule on held-out spans, with the run's latest weights."""
    recipe = run.recipe
    device = torch.device(recipe.device)
    examiner = Examiner(run.progress.model, device=device, is_small=recipe.offloaded)
    lpips = load_lpips(Path(recipe.alexnet)).to(device) if recipe.alexnet else None
    schedules = candidate_schedules(recipe.preset.model.refinement_sigmas)
    spans = pick_varied_spans(run.footage.held_out, HELD_OUT_SPANS)
    similarities = [list[Similarity]() for _ in schedules]
    distances = [list[float]() for _ in schedules]
    with watcher.progress_bar("comparing schedules of stage 2", len(spans)) as watch:
        for done, span in enumerate(spans, 1):
            true = reader.frames(span)
            for number, frames in enumerate(examiner.refine(true, span.captions[0], schedules, frame_rate=span.video.frame_rate)):
                similarities[number].append(measure_similarity(frames, true))
                if lpips is not None:
                    distances[number].append(_measure_lpips(lpips, frames, true, device=device))
            watch(done)
    candidates = (
        Candidate(
            sigmas=sigmas,
            psnr=fmean(each.psnr for each in similar),
            ssim=fmean(each.ssim for each in similar),
            lpips=fmean(distant) if distant else None,
        )
        for sigmas, similar, distant in zip(schedules, similarities, distances, strict=True)
    )
    return Comparison(spans=len(spans), candidates=tuple(candidates))


@torch.inference_mode()
def _measure_lpips(lpips: LPIPS, frames: Frames, reference: Frames, *, device: torch.device) -> float:
    pairs = zip(frames, reference, strict=True)
    return fmean(lpips(*(rearrange(frame, "h w c -> 1 c h w").to(device) / 255 for frame in pair)).item() for pair in pairs)


def measure_quality(run: ModelRun, reader: FrameReader, watcher: Watcher) -> Quality:
    """Measure the model, and write videos of held-out captions into the run's folder."""
    recipe = run.recipe
    folder = run.folder / SAMPLES_FOLDER
    examiner = Examiner(run.output, device=torch.device(recipe.device), is_small=recipe.offloaded)
    spans = pick_varied_spans(run.footage.held_out, MAX_FVD_LPIPS_SPANS if recipe.i3d or recipe.alexnet else HELD_OUT_SPANS)
    for file in (file for kind in ("true", "decoded", "made") for file in (folder / kind).glob("*")):
        if file.stem.isdigit():
            file.unlink()
    found = list[list[Similarity]]()
    with watcher.progress_bar("measuring", len(spans)) as watch:
        for number, span in enumerate(spans):
            true = reader.frames(span)
            rate = span.video.frame_rate
            made = [examiner.reconstruct(true, frame_rate=rate), *examiner.enlarge(true, span.captions[0], frame_rate=rate)]
            found.append([measure_similarity(frames, true) for frames in made])
            for name, frames in (("true", true), ("decoded", made[0])):
                _write(folder / name / f"{number}.mp4", encode_chunks([frames[None]], frame_rate=rate))
            if recipe.i3d or span in pick_varied_spans(spans, NUM_SAMPLE_VIDEOS):
                _write(folder / "made" / f"{number}.mp4", examiner.generate(span.captions[0], seed=number))
                _write(folder / "made" / f"{number}.txt", span.captions[0].encode(errors="replace"))
            watch(number + 1)
    vae, enlarged, upsampled, refined = (Similarity(*map(fmean, zip(*each, strict=True))) for each in zip(*found, strict=True))
    lpips = compare_videos(_pairs(folder, "decoded", spans), alexnet=Path(recipe.alexnet)).lpips if recipe.alexnet else None
    fvd = compare_videos(_pairs(folder, "made", spans), i3d=Path(recipe.i3d)).fvd if recipe.i3d else None
    return Quality(len(spans), vae, enlarged, upsampled, refined, lpips, fvd)


def make_samples(run: ModelRun) -> list[bytes]:
    """Return a video for each of the recipe's `prompts`."""
    if not run.recipe.prompts:
        return []
    gc.collect()  # the stages that have measured
    examiner = Examiner(run.output, device=torch.device(run.recipe.device), is_small=run.recipe.offloaded)
    return [examiner.generate(prompt, seed=number) for number, prompt in enumerate(run.recipe.prompts)]


def _pairs(folder: Path, kind: str, spans: Sequence[Span]) -> list[tuple[Path, Path]]:
    return [(folder / kind / f"{number}.mp4", folder / "true" / f"{number}.mp4") for number in range(len(spans))]


def _write(file: Path, content: bytes) -> None:
    file.parent.mkdir(parents=True, exist_ok=True)
    write_file(file, content)
