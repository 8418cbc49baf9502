"""Measure how much two folders of videos differ.

The Fréchet distance compares the folders as two distributions. The paired distance compares each video with its
counterpart, in the order of their names.

Both distances are computed on the latents of the miniature model's VAE, and again on the features of the miniature's
reward model. The paired distance on the reward model's features is called "perceptual".

Those two networks were trained only on procedural videos of simple shapes. If the user supplies DINOv2's weights, both
distances are also computed on DINOv2's features. DINOv2 was trained on photographs, so it suits real videos too.
FVD and LPIPS are further optional metrics, which also need weights from the user.
"""

from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path
from statistics import mean
from typing import Any, cast

import torch
import torch.nn.functional as F
from einops import rearrange
from jaxtyping import Float, UInt8
from torch import Tensor

from aiprod_components.architectures import make_family
from aiprod_components.errors import CheckpointError, InvalidMediaError, InvalidRequestError
from aiprod_components.local import best_device
from aiprod_components.media.films import read_film
from aiprod_components.media.frames import to_unit
from aiprod_components.miniature.input_images import looks_like_training_data
from aiprod_components.models.aiprod_v2.video_vae import VideoVAE
from aiprod_components.models.dinov2 import DINOv2
from aiprod_components.models.lpips import load_lpips
from aiprod_components.models.reward import RewardHead
from aiprod_components.values import VideoShape

VIDEO_SUFFIXES = (".mp4", ".mov", ".webm")  # file extensions of the videos that are compared
CLIP_FRAMES = 17  # only the first second of each video is compared: this many frames at CLIP_FRAME_RATE
CLIP_FRAME_RATE = 16.0
INPUT_SIDE = 224  # input size of I3D (for FVD), AlexNet (for LPIPS) and DINOv2, in pixels
DINO_STEP = 4  # DINOv2 sees every fourth frame, since neighbouring frames are nearly equal
FVD_FRAMES = 16  # frames per clip for FVD, as in papers
I3D_HINT = "FVD needs the file i3d_torchscript.pt of StyleGAN-V"  # the hint in errors about the I3D weights

Clip = UInt8[Tensor, "1 T H W 3"]
FeatureExtractor = Callable[[Clip], Float[Tensor, "1 D"]]  # a function that returns a clip's feature vector


@dataclass(frozen=True)
class Distances:
    """The distances between two folders; 0 means equal. FVD, LPIPS and DINOv2's distances are None without their weights.

    `pairs` is the number of pairs of videos. `frechet` and `paired` are measured on the VAE's latents, and `reward_*`
    on the reward model's features. `shows_world` says whether all videos resemble the procedural videos on which the
    miniature model's networks were trained.
    """

    pairs: int
    frechet: float
    paired: float
    fvd: float | None = None
    lpips: float | None = None
    reward_frechet: float = 0.0
    reward_perceptual: float = 0.0
    dinov2_frechet: float | None = None
    dinov2_paired: float | None = None
    shows_world: bool = True


@torch.inference_mode()
def compare_videos(
    pairs: list[tuple[Path, Path]],
    *,
    i3d: Path | None = None,
    alexnet: Path | None = None,
    dinov2: Path | None = None,
    watch: Callable[[int], None] = lambda done: None,
) -> Distances:
    """Compare videos in pairs. `watch` gets how many pairs are done.

    Raises InvalidMediaError for a video that cannot be read, and CheckpointError for weights.
    """
    encode = miniature_latents()
    extract_motion = None if i3d is None else motion_features(i3d)
    lpips = None if alexnet is None else load_lpips(alexnet)
    dino = None if dinov2 is None else DINOv2(dinov2, device=best_device())
    dino_features = list[tuple[Tensor, ...]]()
    all_procedural = True
    head = cast(RewardHead, make_family("miniature").load("reward"))
    reward_features = list[tuple[Tensor, ...]]()
    latent_features = list[tuple[Tensor, ...]]()
    i3d_features = list[tuple[Tensor, ...]]()
    latent_distances = list[float]()
    lpips_distances = list[float]()
    for number, pair in enumerate(pairs, start=1):
        clips = [read_clip(path) for path in pair]
        latents = [encode(clip) for clip in clips]
        latent_features.append(tuple(torch.cat([each.mean(dim=1), each.std(dim=1)]) for each in latents))
        latent_distances.append((latents[0] - latents[1]).square().mean().sqrt().item())
        reward_features.append(tuple(head.read(clip[0]).features for clip in clips))
        if extract_motion is not None:
            i3d_features.append(tuple(extract_motion(clip)[0] for clip in clips))
        if lpips is not None:
            lpips_distances.append(lpips(*(rearrange(to_unit(clip), "1 c t h w -> t c h w") for clip in clips)).mean().item())
        if dino is not None:
            dino_features.append(tuple(dino.features(clip[0, ::DINO_STEP]) for clip in clips))
        all_procedural = all_procedural and all(looks_like_training_data(clip[0, -1].numpy()) for clip in clips)
        watch(number)
    fvd_and_lpips = _between(i3d_features) if i3d_features else None, mean(lpips_distances) if lpips_distances else None
    dino_distances = frame_distances(dino_features) if dino_features else (None, None)
    return Distances(
        len(pairs),
        _between(latent_features),
        mean(latent_distances),
        *fvd_and_lpips,
        *reward_distances(reward_features),
        *dino_distances,
        all_procedural,
    )


def frame_distances(pairs: list[tuple[Tensor, ...]]) -> tuple[float, float]:
    """Return the Fréchet distance between the features of all frames of each side, and the mean cosine distance of frames in pairs."""
    one, other = (torch.cat(side) for side in zip(*pairs, strict=True))
    return frechet(one, other), (1 - F.cosine_similarity(one, other)).clamp(min=0).mean().item()


def reward_distances(pairs: list[tuple[Tensor, ...]]) -> tuple[float, float]:
    """Return the Fréchet and the perceptual distance of pairs of clips, each given as the reward model's features of its frames.

    As in LPIPS, features are scaled to length 1, and the perceptual distance is the mean of their squared distances.
    """
    scaled = [tuple(F.normalize(clip, dim=1) for clip in pair) for pair in pairs]
    over_time = [tuple(torch.cat([clip.mean(dim=0), clip.std(dim=0, correction=0)]) for clip in pair) for pair in scaled]
    return _between(over_time), mean((one - other).square().sum(dim=1).mean().item() for one, other in scaled)


def _between(features: list[tuple[Tensor, ...]]) -> float:
    """Return the Fréchet distance between the two sides of all pairs."""
    one, other = (torch.stack(side) for side in zip(*features, strict=True))
    return frechet(one, other)


def pair_up(one: Path, other: Path) -> list[tuple[Path, Path]]:
    """Return the videos of two folders in pairs, in the order of their names.

    Raises InvalidRequestError for a folder without videos, and for folders whose videos do not match.
    """
    found = [videos_in(folder) for folder in (one, other)]
    if len(found[0]) != len(found[1]):
        raise InvalidRequestError(
            f"{one} has {len(found[0])} videos and {other} has {len(found[1])}; they are compared in pairs, so name folders of as many",
            field="folder",
        )
    pairs = list(zip(*found, strict=True))
    names = {path.stem for path in found[1]}
    for first, second in pairs:
        if first.stem != second.stem and first.stem in names:
            problem = f"{first} would be compared with {second}, although both folders have {first.stem}"
            raise InvalidRequestError(f"{problem}; remove the videos that only one of them has", field="folder")
    return pairs


def videos_in(folder: Path) -> list[Path]:
    if not folder.is_dir():
        raise InvalidRequestError(f"{folder} is no folder; name one with videos", field="folder")
    videos = sorted(path for path in folder.iterdir() if path.suffix.lower() in VIDEO_SUFFIXES and not path.name.startswith("."))
    if not videos:
        raise InvalidRequestError(f"{folder} has no videos ({', '.join(VIDEO_SUFFIXES)}); name another folder", field="folder")
    return videos


def read_clip(path: Path) -> Clip:
    """Return the first frames of a video, cropped to a square. One that ends early stays at its last frame."""
    try:
        return torch.from_numpy(read_film(path, VideoShape(CLIP_FRAMES, INPUT_SIDE, INPUT_SIDE, CLIP_FRAME_RATE)))[None]
    except InvalidMediaError as error:
        raise InvalidMediaError(f"{path.parent}: {error.message}", field=error.field) from error


def miniature_latents() -> Callable[[Clip], Float[Tensor, "C N"]]:
    """Return a function that encodes a clip with the miniature's VAE, at the size that it was trained on."""
    family = make_family("miniature")
    vae = cast(VideoVAE, family.load("vae"))
    size = (family.video.height, family.video.width)

    def encode(clip: Clip) -> Float[Tensor, "C N"]:
        frames = rearrange(to_unit(clip), "1 c t h w -> t c h w")
        small = F.interpolate(frames, size, mode="bilinear", antialias=True)
        return rearrange(vae.encode(rearrange(small, "t c h w -> 1 c t h w")), "1 c t h w -> c (t h w)")

    return encode


def motion_features(file: Path) -> FeatureExtractor:
    """Return a function that extracts I3D features. `file` is the TorchScript that papers compute FVD with; loading it
    runs its code.
    """
    from torch.jit._serialization import load  # torch 2.16 has no public function that reads TorchScript, and I3D is published only so

    try:
        i3d: Any = load(file, map_location="cpu")
    except (RuntimeError, ValueError, OSError) as error:
        raise CheckpointError(f"{file} is not the TorchScript of I3D; {I3D_HINT}") from error

    def extract(clip: Clip) -> Float[Tensor, "1 D"]:
        pixels = rearrange(clip[:, :FVD_FRAMES], "b t h w c -> b c t h w").float()
        try:
            return i3d(pixels, rescale=True, resize=True, return_features=True)
        except RuntimeError as error:
            raise CheckpointError(f"{file} does not answer as I3D does; {I3D_HINT}") from error

    return extract


def frechet(one: Float[Tensor, "N D"], other: Float[Tensor, "N D"]) -> float:
    """Return the Fréchet distance between the normal distributions that fit two sets of features."""
    (centre, root), (centre2, root2) = (_moments(features.double()) for features in (one, other))
    shared = torch.linalg.matrix_norm(root @ root2.T, "nuc")  # the trace of the root of the covariances' product
    return ((centre - centre2).square().sum() + root.square().sum() + root2.square().sum() - 2 * shared).clamp(min=0).item()


def _moments(features: Float[Tensor, "N D"]) -> tuple[Float[Tensor, " D"], Float[Tensor, "R D"]]:
    """Return the mean, and a matrix R whose R.T @ R is the covariance."""
    centre = features.mean(dim=0)
    return centre, torch.linalg.qr(features - centre, mode="r").R / max(len(features) - 1, 1) ** 0.5
