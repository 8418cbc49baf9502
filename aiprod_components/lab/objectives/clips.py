"""Draw the clips of each step from latent caches, with their captions and stills, for all objectives of the backbone."""

import random
from dataclasses import dataclass, replace
from pathlib import Path

import torch
from einops import rearrange, repeat
from jaxtyping import Float
from pydantic import Field, NonNegativeInt, PositiveFloat, PositiveInt
from torch import Tensor

from aiprod_components.diffusion.conditioning import GuideTokens
from aiprod_components.diffusion.positions import guide_positions
from aiprod_components.lab.dataset import FIRST_HELD_OUT_SEED, FRAME_RATE, scenes_of, stills_of
from aiprod_components.lab.latent_cache import ClipSet, open_cache
from aiprod_components.lab.world.captions import write_caption
from aiprod_components.lab.world.grammar import LANGUAGES
from aiprod_components.lab.world.scenes import MOTIONS, Scene, SceneMix
from aiprod_components.media.frames import to_unit
from aiprod_components.models.backbone import Context
from aiprod_components.models.checkpoint import load_model
from aiprod_components.models.text_encoder import TextEncoder, TextEncoderConfig, make_tokenizer
from aiprod_components.models.video_vae import VideoVAE, VideoVAEConfig
from aiprod_components.values import LatentGrid, VideoShape
from aiprod_components.written_values import Strict

GRID = LatentGrid(time=4, space=16, channels=64)
ANY_SHAPE = [motion for motion in MOTIONS if motion != "spins"]  # what captions can say of all things


class CachedClips(Strict):
    """One kind of clip: `batch` of them in a step, which is drawn with probability in proportion to `weight`.

    With `shown`, only the first frames are used; the VAE never looks ahead, so they are a valid shorter clip. `half` is the number of
    cached clips at half the size, for drafts.
    """

    size: PositiveInt
    num_frames: PositiveInt
    count: PositiveInt
    batch: PositiveInt
    weight: PositiveFloat
    mix: SceneMix = SceneMix()
    shown: PositiveInt | None = None
    half: NonNegativeInt = 0

    @property
    def video(self) -> VideoShape:
        return VideoShape(self.shown or self.num_frames, self.size, self.size, FRAME_RATE)

    def cached(self, *, downscale: int = 1, control: str | None = None) -> ClipSet:
        """Return the clips whose latents are cached, or the frames of a control."""
        return ClipSet(self.size // downscale, self.num_frames, self.count, self.mix, control)


class Captions(Strict):
    """Captions: share of English steps (each step has one language), of clips without caption, and of omitted attributes.

    `other_motion` is the share that states any motion: where a reference shows another one, that counts. `no_camera` is the share that
    does not state the camera's move, which a LoRA makes.
    """

    english_share: float = Field(ge=0, le=1)
    dropout: float = Field(ge=0, le=1)
    attribute_drop: float = Field(ge=0, le=1)
    other_motion: float = Field(default=0, ge=0, le=1)
    no_camera: float = Field(default=0, ge=0, le=1)


@dataclass(frozen=True)
class Batch:
    """The clips of a step."""

    kind: CachedClips
    rows: list[int]
    latents: Float[Tensor, "B C T H W"]
    scenes: list[Scene]


class ClipSource:
    """Draws batches from the caches. `weights` is the folder of the networks that the caches depend on."""

    def __init__(self, clips: list[CachedClips], *, cache: str, weights: Path, device: str) -> None:
        self.clips, self.weights, self.device = clips, weights, device
        self._folder = Path(cache)
        self._opened: dict[ClipSet, Float[Tensor, "N C T H W"]] = {}
        self.latents = {kind: self.open(kind.cached()) for kind in clips}

    def open(self, clips: ClipSet) -> Float[Tensor, "N C T H W"]:
        """Read latents, or create them."""
        if clips not in self._opened:
            self._opened[clips] = open_cache(self._folder, clips, weights=self.weights, device=self.device)
        return self._opened[clips]

    def draw(self, rng: random.Random) -> Batch:
        kind = rng.choices(self.clips, weights=[clips.weight for clips in self.clips])[0]
        return self.take(kind, [rng.randrange(kind.count) for _ in range(kind.batch)])

    def take(self, kind: CachedClips, rows: list[int]) -> Batch:
        """Return the clips of these rows."""
        latents = self.latents[kind][rows, :, : GRID.shape_of(kind.video)[1]]
        return Batch(kind, rows, latents.float(), scenes_of(rows, mix=kind.mix))

    def held_out(self, kind: CachedClips, *, vae: VideoVAE) -> Batch:
        """Return clips that training never sees."""
        rows = list(range(FIRST_HELD_OUT_SEED, FIRST_HELD_OUT_SEED + kind.batch))
        return Batch(kind, rows, self._encode(kind.cached(), rows, vae=vae), scenes_of(rows, mix=kind.mix))

    def controlled(self, batch: Batch, *, control: str, downscale: int, vae: VideoVAE) -> Float[Tensor, "B C T H W"]:
        """Return the encoded control frames of a batch, from the cache or, for held-out clips, newly encoded."""
        clips = batch.kind.cached(control=control, downscale=downscale)
        if batch.rows[0] < FIRST_HELD_OUT_SEED:
            return self.open(clips)[batch.rows, :, : batch.latents.shape[2]].float()
        return self._encode(clips, batch.rows, vae=vae)

    @torch.no_grad()
    def _encode(self, clips: ClipSet, seeds: list[int], *, vae: VideoVAE) -> Float[Tensor, "B C t h w"]:
        return vae.encode(to_unit(clips.render(seeds)).to(self.device)).cpu()


class CaptionEncoder:
    """Writes captions for scenes and encodes them for the backbone."""

    def __init__(self, captions: Captions, *, weights: Path, device: torch.device) -> None:
        self._captions, self._device = captions, device
        self._encoder = load_model(TextEncoder, TextEncoderConfig, weights / "text_encoder").to(device)
        self._tokenize = make_tokenizer(self._encoder.config)

    def encode(self, scenes: list[Scene], rng: random.Random, *, video: VideoShape) -> Context:
        # One language per batch, since captions of one script have similar lengths and need little padding.
        language = "en" if rng.random() < self._captions.english_share else rng.choice(LANGUAGES)
        return self.encode_texts([self._caption(scene, language, rng) for scene in scenes], video=video)

    def encode_texts(self, texts: list[str], *, video: VideoShape) -> Context:
        tokens = self._tokenize(texts).to(self._device)
        with torch.no_grad():
            embeds = self._encoder(tokens)
        size = torch.tensor([[video.height, video.width, video.frame_rate]], device=self._device).float()
        return Context(embeds, tokens.mask, size.expand(len(texts), -1))

    def _caption(self, scene: Scene, language: str, rng: random.Random) -> str:
        if rng.random() < self._captions.dropout:
            return ""
        if self._captions.other_motion and rng.random() < self._captions.other_motion:
            scene = replace(scene, things=tuple(replace(thing, motion=rng.choice(ANY_SHAPE)) for thing in scene.things))
        if self._captions.no_camera and rng.random() < self._captions.no_camera:
            scene = replace(scene, camera="static")
        return write_caption(scene, language=language, rng=rng, drop=rng.random() * self._captions.attribute_drop).text


def encode_stills(vae: VideoVAE, batch: Batch, *, frames: list[int], device: torch.device) -> GuideTokens:
    """Encode some frames of every clip as pictures, at their positions in space and time."""
    pixels = rearrange(stills_of(batch.scenes, frames=frames, size=batch.kind.size), "b k h w c -> (b k) 1 h w c")
    with torch.no_grad():
        latents = vae.encode(to_unit(pixels).to(device)).float().cpu()
    values = rearrange(latents, "(b k) c 1 h w -> b (k h w) c", k=len(frames))
    video = batch.kind.video
    still = replace(video, num_frames=1)
    positions = torch.cat([guide_positions(still, video=video, frame=frame, grid=GRID) for frame in frames])
    return clean_guides(values, positions)


def clean_guides(values: Float[Tensor, "B N C"], positions: Float[Tensor, "N 3"]) -> GuideTokens:
    """Make tokens without noise, at the same positions in every clip."""
    return GuideTokens(values, repeat(positions, "n c -> b n c", b=len(values)), torch.zeros(values.shape[:2]))


def load_vae(weights: Path, *, device: torch.device) -> VideoVAE:
    return load_model(VideoVAE, VideoVAEConfig, weights / "vae").to(device)
