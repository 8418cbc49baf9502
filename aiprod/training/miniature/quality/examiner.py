"""Measure the quality of the miniature (the demo model): generate videos, and check that they show what their prompts say.

The prompts describe synthetic scenes of moving shapes. These scenes are "held out": training never uses their seeds.
A rule-based program, the "judge" (`judge/reader.py`), checks each attribute that a prompt states, such as the colour.
The judge also refuses videos that are too blurred or distorted. So each attribute gets two scores:

- It is "legible" if the judge reads the prompt's value from the video, even from a refused video.
- It is "right" if it is legible and the video was not refused.
"""

import io
import random
from collections import Counter
from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass, replace
from functools import cached_property
from statistics import fmean
from typing import Any, cast

import torch
from einops import rearrange
from jaxtyping import Float, UInt8
from PIL import Image
from torch import Tensor
from torch.nn.functional import interpolate
from torchmetrics.functional.image import peak_signal_noise_ratio, structural_similarity_index_measure

from aiprod.training.miniature.dataset import FIRST_HELD_OUT_SEED, FRAME_RATE, render_clips, scenes_from_seeds
from aiprod.training.miniature.judge.reader import read_clip, score
from aiprod.training.miniature.world.captions import Caption, write_caption
from aiprod.training.miniature.world.scenes import Scene, SceneMix
from aiprod_components.architectures.aiprod.denoiser import Denoiser
from aiprod_components.calls import Denoise, EncodePrompt, Guidance, Refine, Sampling, Upsample
from aiprod_components.families.base import Family
from aiprod_components.local import LocalStages, NoProgress, StageTable, run_plan
from aiprod_components.media.decode import decode_video
from aiprod_components.media.frames import to_bytes, to_unit
from aiprod_components.models.aiprod_v2.video_vae import VideoVAE
from aiprod_components.pipelines import parse_request
from aiprod_components.plan import Step
from aiprod_components.stages.base import Progress
from aiprod_components.tensors import Latents
from aiprod_components.values import InputImage, Video

NUM_FRAMES = 33
SIZE = 128  # height and width of the videos, in pixels
# The kinds of clip on which the VAE's reconstruction is measured. Each key is a label for the results.
# Each value has the side in pixels, and the distribution of scenes.
RECONSTRUCTION_CASES = {
    "128x128 plain": (128, SceneMix()),
    "64x64 plain": (64, SceneMix()),
    "128x128 patterns, cameras": (128, SceneMix(two_objects=0.5, patterns=1.0, cameras=0.5)),
}

Metrics = dict[str, Any]  # metrics by name, possibly nested


@dataclass(frozen=True)
class JudgedVideo:
    """Holds a prompt, its video, and the judge's result for each attribute that the prompt states, such as the colour."""

    caption: Caption
    frames: UInt8[Tensor, "T H W 3"]
    right: dict[str, bool]  # like `legible`, but all False if the judge refused the video
    legible: dict[str, bool]  # for each attribute, whether the judge reads the prompt's value from the video
    refused: str | None  # why the judge refused the video as too blurred or distorted, or None


def held_out_scenes(count: int, *, mix: SceneMix = SceneMix()) -> list[Scene]:
    """Sample scenes, by default of one object on a plain background."""
    return scenes_from_seeds(range(FIRST_HELD_OUT_SEED, FIRST_HELD_OUT_SEED + count), mix=mix)


def held_out_caption(scene: Scene, index: int, *, language: str = "en") -> Caption:
    """Return a caption that states all attributes of the scene, in a phrasing that training never used. `index` seeds the wording."""
    return write_caption(scene, language=language, rng=random.Random(FIRST_HELD_OUT_SEED + index), phrasings="held_out")


class Examiner:
    """Generates videos with a model family on the CPU, in this process, and passes them to the judge."""

    def __init__(self, family: Family) -> None:
        self.family = family
        self.stages: StageTable = LocalStages(family, device=torch.device("cpu"))

    def make(self, record: dict[str, Any], *, watch: Callable[[Step], Progress] = lambda step: NoProgress()) -> Video:
        """Generate a video. `record` has the request's fields. `watch` returns the progress object for each step of the plan."""
        return run_plan(parse_request(record, family=self.family).plan(self.family), stages=self.stages, watch=watch)

    def frames(self, record: dict[str, Any]) -> UInt8[Tensor, "T H W 3"]:
        return decode_video(self.make(record).data)

    def generate_and_judge(self, scene: Scene, index: int, **fields: Any) -> JudgedVideo:
        """Make the video of a scene from its caption. `index` is the seed."""
        caption = held_out_caption(scene, index)
        return judge_clip(self.frames({"prompt": caption.text, "seed": index, **fields}), caption)

    def denoise(self, calls: Iterable[Denoise]) -> Float[Tensor, "N C T H W"]:
        """Make drafts of one shape in one batch."""
        denoiser = cast(Denoiser, self.stages["denoiser"])
        states = [denoiser.start(call) for call in calls]
        while states[0].done < states[0].total:
            states = denoiser.step(states)
        return torch.cat([cast(Latents, denoiser.finish(state)).video for state in states])

    @cached_property
    def vae(self) -> VideoVAE:
        return cast(VideoVAE, self.family.load("vae"))


def judge_clip(frames: UInt8[Tensor, "T H W 3"], caption: Caption) -> JudgedVideo:
    """Have the judge read a video."""
    reading = read_clip(frames, frame_rate=FRAME_RATE)
    right, legible = (score(seen, caption.attributes) for seen in (reading, replace(reading, refused=None)))
    return JudgedVideo(caption, frames, right, legible, reading.refused)


def summarize(samples: Sequence[JudgedVideo]) -> Metrics:
    """Summarize samples: the fraction of attributes that were right or legible, each and in all, and of clips without any mistake."""
    right = [sample.right for sample in samples]
    legible = [sample.legible for sample in samples]
    return {
        "clips": len(samples),
        "attributes_right": _fraction(seen for clip in right for seen in clip.values()),
        "attributes_legible": _fraction(seen for clip in legible for seen in clip.values()),
        "all_right": _fraction(all(clip.values()) for clip in right),
        "by_attribute": _fractions(right),
        "legible_by_attribute": _fractions(legible),
        "refused": dict(Counter(sample.refused for sample in samples if sample.refused)),
    }


def _fraction(seen: Iterable[bool]) -> float:
    return round(fmean(seen), 4)


def _fractions(clips: Sequence[Mapping[str, bool]]) -> dict[str, float]:
    slots = dict.fromkeys(slot for clip in clips for slot in clip)
    return {slot: _fraction(clip[slot] for clip in clips if slot in clip) for slot in slots}


def average(clips: Sequence[Mapping[str, float]], **others: Callable[[list[float]], float]) -> Metrics:
    """Return the number of clips and the mean of each of their figures, or what `others` make of it, as in `lowest=min`."""
    found = {name: others.get(name, fmean)([clip[name] for clip in clips]) for name in clips[0]}
    return {"clips": len(clips), **{name: round(value, 4) for name, value in found.items()}}


def measure_reconstruction(examiner: Examiner, *, count: int) -> Metrics:
    """Encode and decode held-out clips: SSIM, PSNR (averaged over frames, then clips) and the fraction of attributes still right.

    That fraction is the upper limit for generated clips, and SSIM does not reveal it: at 0.9775 a third of all attributes can be
    lost.
    """
    figures = Metrics()
    for name, (size, mix) in RECONSTRUCTION_CASES.items():
        clips, samples = list[Metrics](), list[JudgedVideo]()
        for index, scene in enumerate(held_out_scenes(count, mix=mix)):
            clip = to_unit(render_clips([scene], num_frames=NUM_FRAMES, size=size))
            with torch.inference_mode():
                decoded = examiner.vae.decode(examiner.vae.encode(clip))
            clips.append({"ssim": _ssim(decoded, clip), "psnr": psnr(decoded, clip)})
            samples.append(judge_clip(to_bytes(decoded)[0], held_out_caption(scene, index)))
        figures[name] = average(clips) | {"attributes_right": summarize(samples)["attributes_right"]}
    return figures


def generate_held_out(examiner: Examiner, *, count: int, mix: SceneMix = SceneMix(), **fields: Any) -> list[JudgedVideo]:
    """Make one video for each of `count` held-out scenes, by default of one object on a plain background."""
    return [examiner.generate_and_judge(scene, index, **fields) for index, scene in enumerate(held_out_scenes(count, mix=mix))]


def measure_refinement(examiner: Examiner, *, count: int) -> Metrics:
    """Compare a clip rendered at half size, upsampled and refined, with the true full-size render; and so its bicubic enlargement."""
    vae = examiner.vae
    clips = list[Metrics]()
    for index, scene in enumerate(held_out_scenes(count)):
        truth, half = (to_unit(render_clips([scene], num_frames=NUM_FRAMES, size=size)) for size in (SIZE, SIZE // 2))
        with torch.inference_mode():
            latents = vae.encode(half)
            frames = rearrange(vae.decode(latents), "1 c t h w -> t c h w")
            rival = rearrange(interpolate(frames, scale_factor=2, mode="bicubic").clamp(0, 1), "t c h w -> 1 c t h w")
            refined = vae.decode(_refine(examiner, scene, latents=latents, index=index))
        ours, bicubic = psnr(refined, truth), psnr(rival, truth)
        is_better = ours > bicubic and _ssim(refined, truth) > _ssim(rival, truth)
        clips.append({"better_than_bicubic": is_better, "psnr": ours, "psnr_bicubic": bicubic})
    return average(clips)


def _refine(examiner: Examiner, scene: Scene, *, latents: Tensor, index: int) -> Tensor:
    video = replace(examiner.family.video, num_frames=NUM_FRAMES, height=SIZE, width=SIZE)
    sampling = Sampling(examiner.family.sampling.refinement_sigmas, Guidance(), index)
    prompt = examiner.stages["text_encoder"].run(EncodePrompt(held_out_caption(scene, index).text, None), NoProgress())
    doubled = examiner.stages["upsampler"].run(Upsample(Latents(latents), video), NoProgress())
    return examiner.stages["refiner"].run(Refine(prompt, doubled, video, sampling), NoProgress()).video


def measure_image_to_video(examiner: Examiner, *, count: int) -> Metrics:
    """Animate the first frame of a held-out clip: does the video start with that image, and move as the caption says?"""
    clips = list[Metrics]()
    for index, scene in enumerate(held_out_scenes(count)):
        first = render_clips([scene], num_frames=1, size=SIZE)[0]
        sample = examiner.generate_and_judge(scene, index, image={"picture": InputImage(encode_png(first[0]))})
        clips.append({"first_frame_psnr": frames_psnr(sample.frames[:1], first), "motion_right": sample.right["motion"]})
    return average(clips)


def encode_png(pixels: UInt8[Tensor, "H W 3"]) -> bytes:
    file = io.BytesIO()
    Image.fromarray(pixels.numpy()).save(file, "PNG")
    return file.getvalue()


def _ssim(ours: Float[Tensor, "1 3 T H W"], truth: Float[Tensor, "1 3 T H W"]) -> float:
    a, b = (rearrange(clip, "1 c t h w -> t c h w") for clip in (ours, truth))
    return float(cast(Tensor, structural_similarity_index_measure(a, b, data_range=1.0)))


def psnr(ours: Float[Tensor, "1 3 T H W"], truth: Float[Tensor, "1 3 T H W"]) -> float:
    return float(peak_signal_noise_ratio(ours, truth, data_range=1.0))


def frames_psnr(ours: UInt8[Tensor, "T H W 3"], truth: UInt8[Tensor, "T H W 3"]) -> float:
    """Return the PSNR of frames."""
    return psnr(to_unit(ours[None]), to_unit(truth[None]))
