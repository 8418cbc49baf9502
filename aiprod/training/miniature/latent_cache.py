"""Render the synthetic training clips of the miniature (the demo model), encode them with the VAE once, and cache the latents."""

import hashlib
import inspect
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import torch
from jaxtyping import Float, UInt8
from safetensors.torch import load_file
from torch import Tensor

from aiprod.training.data.entries import save_atomically
from aiprod.training.engine.precision import autocast, fastest_dtype
from aiprod.training.miniature.control_clips import control_clips
from aiprod.training.miniature.dataset import FRAME_RATE, render_clips, scenes_from_seeds
from aiprod.training.miniature.world.scenes import SceneMix
from aiprod_components.files.digests import digest_of_file
from aiprod_components.media.frames import to_unit
from aiprod_components.miniature import palette, vocabulary
from aiprod_components.models.aiprod_v2.video_vae import VideoVAE, VideoVAEConfig
from aiprod_components.models.checkpoint import load_model

CLIPS_PER_CHUNK = 8  # clips that are rendered and encoded at a time


@dataclass(frozen=True)
class ClipSet:
    """Specifies `count` square clips.

    Clip k shows the scene with seed k. So two sets that differ only in resolution show the same scenes.
    """

    size: int  # height and width, in pixels
    num_frames: int
    count: int
    mix: SceneMix  # the probabilities of the kinds of scene
    control: str | None = None  # a kind of control video, such as depth maps, to render instead of the normal clips
    frame_rate: float = FRAME_RATE

    def render(self, seeds: Sequence[int]) -> UInt8[Tensor, "B T H W 3"]:
        shape: Any = {"num_frames": self.num_frames, "size": self.size, "frame_rate": self.frame_rate}
        if self.control is None:
            return render_clips(scenes_from_seeds(seeds, mix=self.mix), **shape)
        return control_clips(self.control, seeds, mix=self.mix, **shape)

    @property
    def name(self) -> str:
        """The start of the cache's file name: the control, the size, the length, the frame rate and the count."""
        rate = "" if self.frame_rate == FRAME_RATE else f"@{self.frame_rate:g}"
        return f"{self.control or 'latents'}_{self.size}x{self.num_frames}{rate}x{self.count}"


def load_or_encode(folder: Path, clips: ClipSet, *, weights: Path, device: str) -> Float[Tensor, "N C T H W"]:
    """Read the normalized latents from `folder`, or create them with the VAE in `weights`.

    The file name contains a hash of the encoder, the mix of scenes and the rendering code, so a stale file is not reused.
    """
    file = folder / f"{clips.name}_{_digest(weights / 'vae.safetensors', clips.mix)}.safetensors"
    if not file.is_file():
        vae = load_model(VideoVAE, VideoVAEConfig, weights / "vae").to(device).to(memory_format=torch.channels_last_3d)  # pyright: ignore[reportCallIssue]  # missing in torch's stubs
        chunks = list[Tensor]()
        # Turn off the CPU autocast of a training step that may have called us: under it, torch.cat refuses float16.
        with autocast("cpu", torch.float32):
            for start in range(0, clips.count, CLIPS_PER_CHUNK):
                frames = to_unit(clips.render(range(start, min(start + CLIPS_PER_CHUNK, clips.count))))
                with torch.inference_mode(), autocast(device, fastest_dtype(device)):
                    chunks.append(vae.encode(frames.to(device)).half().cpu().contiguous())
            save_atomically({"latents": torch.cat(chunks)}, file)
    return load_file(file)["latents"]


def load_or_sample(
    stem: Path, settings: object, make: Callable[[range], dict[str, Tensor]], *, count: int, batch: int, weights: Path
) -> dict[str, Tensor]:
    """Read `count` rows that the networks in `weights` sample with these settings, and `make` those that are not there.

    Each batch has a file, so making them can be interrupted, and a larger set begins with a smaller one.
    """
    digest = digest_of_sampling(settings, weights=weights)
    parts = list[dict[str, Tensor]]()
    for start in range(0, count, batch):
        rows = range(start, min(start + batch, count))
        file = Path(f"{stem}_{digest}_{rows.start}_{rows.stop}.safetensors")
        if not file.is_file():
            save_atomically(make(rows), file)
        parts.append(load_file(file))
    with autocast("cpu", torch.float32):  # as in `load_or_encode`
        return {key: torch.cat([part[key] for part in parts]) for key in parts[0]}


def digest_of_sampling(settings: object, *, weights: Path) -> str:
    """Hash what sampled latents depend on."""
    digest = hashlib.sha256((repr(settings) + _digest_of_world()).encode())
    for network in ("denoiser", "text_encoder", "vae"):
        digest.update((weights / f"{network}.safetensors").read_bytes())
    return digest.hexdigest()[:12]


def _digest_of_world() -> str:
    lab = Path(__file__).parent
    words = (Path(inspect.getfile(module)) for module in (palette, vocabulary))
    return "".join(map(digest_of_file, sorted([*lab.glob("world/*.py"), lab / "dataset.py", lab / "control_clips.py", *words])))


def _digest(vae: Path, mix: SceneMix) -> str:
    """Hash what latents depend on: the encoder, the channel statistics and the scenes."""
    digest = hashlib.sha256((repr(mix) + _digest_of_world()).encode())
    for name, tensor in sorted(load_file(vae).items()):
        if not name.startswith("decoder."):
            digest.update(name.encode() + tensor.numpy().tobytes())
    return digest.hexdigest()[:12]
