"""Clips whose latents and audio a test knows, and each objective at a tiny size on them."""

import math
from dataclasses import dataclass, replace

import torch

from aiprod.training.objectives.audio import AudioVAEObjective, AudioVAERecipe, VocoderObjective, VocoderRecipe
from aiprod.training.objectives.audio_stream import AudioStreamObjective, AudioStreamRecipe
from aiprod.training.objectives.base import Workspace
from aiprod.training.objectives.distillation import DistillationObjective, DistillationRecipe
from aiprod.training.objectives.flow import FlowObjective, FlowRecipe
from aiprod.training.objectives.preview import PreviewObjective, PreviewRecipe
from aiprod.training.objectives.prompts import FrozenPromptEncoder
from aiprod.training.objectives.tiny_decoder import TinyDecoderObjective, TinyDecoderRecipe
from aiprod.training.objectives.upsampler import UpsamplerObjective, UpsamplerRecipe
from aiprod.training.objectives.vae import VAEObjective, VAERecipe
from aiprod_components.families.model_file import FAMILY
from aiprod_components.models.tiny_decoder_file import TinyDecoderConfig
from aiprod_components.values import LatentGrid, VideoShape
from testbed.models.tiny_aiprod import BACKBONE, CHANNELS, CONFIGS, MODEL

CPU = torch.device("cpu")
VIDEO = VideoShape(num_frames=9, height=32, width=64, frame_rate=16.0)
CAPTIONS = ("a red ball", "two green cones")
NOTHING_GIVEN = {"first": 0, "beginning": 0, "stills": 0}
RATE = CONFIGS["audio_vae"].sample_rate
PITCHES = (440.0, 1320.0)


def noise(*shape, seed):
    return torch.randn(shape, generator=torch.Generator().manual_seed(seed))


LATENTS = noise(2, CHANNELS, 3, 2, 4, seed=101)
HALVED = noise(2, CHANNELS, 3, 1, 2, seed=102)
REFERENCES = noise(*LATENTS.shape, seed=103)


def tones(seconds=0.56):
    """Return a stereo tone for each pitch. The right ear hears half as much."""
    times = torch.arange(round(seconds * RATE)) / RATE
    waves = torch.sin(2 * math.pi * torch.tensor(PITCHES)[:, None, None] * times)
    return waves * torch.tensor([[0.4], [0.2]])


def as_tokens(latents):
    return latents.flatten(start_dim=2).mT


def distance(made, wanted):
    """Return the error as a share of what is wanted. Unrelated latents are 1.4 apart."""
    return ((made - wanted).norm() / wanted.norm()).item()


@dataclass(frozen=True)
class KnownClips:
    """Stands in for encoded footage: two clips, `copies` times. A keyframe's latents are its number."""

    texts: tuple = CAPTIONS
    copies: int = 1
    clean: torch.Tensor = LATENTS
    video: VideoShape = VIDEO
    scenes: tuple = ()

    @property
    def latents(self):
        return self._copied(self.clean)

    def captions(self, rng):
        return list(self.texts) * self.copies

    def halved(self):
        return self._copied(HALVED)

    def first_frames(self):
        return self.latents[:, :, :1]

    def keyframes(self, count, rng):
        numbers = rng.sample(range(1, self.video.num_frames), count)
        return {number: torch.full_like(self.first_frames(), number) for number in numbers}

    def control(self, name, *, downscale):
        return self._copied(REFERENCES[..., ::downscale, ::downscale])

    def waveforms(self, rng, *, seconds, rate):
        return self._copied(tones(seconds))

    def _copied(self, rows):
        return torch.cat([rows] * self.copies)


CLIPS = KnownClips()


class Always:
    """A source with one batch, which is also held out unless another is."""

    def __init__(self, batch, *, unseen=None):
        self.batch = batch
        self.unseen = batch if unseen is None else unseen

    def draw(self, number, rng):
        return self.batch

    def held_out(self):
        return [self.unseen]


def settings(component, *, steps=1, learning_rate=1e-2, **fields):
    schedule = {"steps": steps, "learning_rate": learning_rate}
    return {"component": component, "schedule": schedule, "threads": 1, "precision": "float32", **fields}


def place(folder):
    return Workspace(FAMILY, folder, folder)


def flow(folder, clips=CLIPS, *, component="denoiser", **fields):
    usual = {"model": BACKBONE, "start_from": None, "sigmas": {"mean": 0.5, "std": 1.2}, "given": NOTHING_GIVEN}
    recipe = FlowRecipe(**settings(component, **usual | fields))
    prompts = FrozenPromptEncoder(folder, device=CPU)
    return FlowObjective(recipe, place(folder), Always(clips), prompts, distilled_sigmas=MODEL.distilled_sigmas)


def distillation(folder, clips=CLIPS, *, kept, **fields):
    usual = {"teacher": "denoiser", "rank": 16, "modules": "blocks|leave", "count": 1, "pace": 3, "pinned_share": 0}
    return DistillationObjective(
        DistillationRecipe(**settings("distilled", batch=len(clips.latents), **usual | fields)),
        place(folder),
        Always(clips),
        FrozenPromptEncoder(folder, device=CPU),
        sigmas=MODEL.distilled_sigmas,
        guidance_scale=MODEL.guidance_scale,
        cache=kept,
    )


def sound_stream(folder, clips=CLIPS, **fields):
    usual = {"model": CONFIGS["sound_stream"], "start_from": None, "listening": False, "given": 0.35, "apart": 0.15}
    recipe = AudioStreamRecipe(**settings("sound_stream", sigmas={"mean": 0.5, "std": 1.3}, **usual | fields))
    return AudioStreamObjective(recipe, place(folder), Always(clips), FrozenPromptEncoder(folder, device=CPU))


def audio_vae(folder, *, new_rows=0, **fields):
    usual = {"model": CONFIGS["audio_vae"], "kl_weight": 1e-4, "statistics_batches": 1}
    recipe = AudioVAERecipe(**settings("audio_vae", **usual | fields))
    return AudioVAEObjective(recipe, place(folder), Always(tones()), new_rows=new_rows)


def vocoder(folder, *, blur=0.05, **fields):
    recipe = VocoderRecipe(**settings("vocoder", model=CONFIGS["vocoder"], blur=blur, **fields))
    return VocoderObjective(recipe, place(folder), Always(tones()))


def vae(folder, pixels, **fields):
    usual = {"model": CONFIGS["vae"], "start_from": None, "kl_weight": 1e-6, "statistics_clips": 1, "fitted_batches": 1}
    return VAEObjective(VAERecipe(**settings("vae", **usual | fields)), place(folder), Always(pixels))


def upsampler(folder, pair, *, linear_map=False, blur=0.03, **fields):
    model = replace(CONFIGS["upsampler"], width=16, linear_map=linear_map)
    recipe = UpsamplerRecipe(**settings("upsampler", model=model, blur=blur, **fields))
    return UpsamplerObjective(recipe, place(folder), Always(pair))


def tiny_decoder(folder, pixels, **fields):
    model = TinyDecoderConfig("super", LatentGrid(time=4, space=16, channels=CHANNELS), (32, 16, 8, 8))
    recipe = TinyDecoderRecipe(**settings("tiny_decoder", model=model, l1_weight=0.1, noise=0.1, **fields))
    return TinyDecoderObjective(recipe, place(folder), Always(pixels))


def preview(folder, source):
    recipe = PreviewRecipe(component="preview", model=CONFIGS["preview"], ridge=1e-6, threads=1)
    return PreviewObjective(recipe, place(folder), source, batches=1)
