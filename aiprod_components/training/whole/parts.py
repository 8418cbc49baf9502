"""The parts of a model, in the order in which they are trained."""

from collections.abc import Collection, Mapping
from dataclasses import dataclass

from aiprod_components.training.stress import Stress


@dataclass(frozen=True)
class Part:
    """`needs` are the parts whose weights it reads. `batch` and `learning_rate` are those of the specified size.

    A run has a part that `is_optional` only once a command has named it.
    """

    title: str
    needs: tuple[str, ...]
    batch: int
    learning_rate: float
    is_sound: bool = False
    is_optional: bool = False


PARTS: Mapping[str, Part] = {
    "vae": Part("the VAE", (), 8, 1e-4),
    # The five phases have the batches and rates of the specification.
    "simple": Part("phase 1, simple clips", ("vae",), 16, 1e-4),
    "compound": Part("phase 2, compound clips", ("simple",), 12, 5e-5),
    "complex": Part("phase 3, complex clips", ("compound",), 12, 5e-5),
    "edge_cases": Part("phase 4, edge cases", ("complex",), 8, 1e-5),
    "refinement": Part("phase 5, the best clips, by a LoRA", ("edge_cases",), 4, 1e-6),
    "upsampler": Part("the upsampler", ("vae",), 8, 1e-4),
    "refiner": Part("stage 2", ("refinement", "upsampler"), 4, 5e-5),
    "distilled": Part("the distilled variant", ("refinement",), 12, 5e-5),
    "canny": Part("the control for edges", ("refinement",), 8, 1e-4),
    "flow": Part("the control for motion", ("refinement",), 8, 1e-4),
    "preview": Part("the previews", ("vae",), 4, 1e-4),
    "audio_vae": Part("the audio VAE", (), 16, 1e-4, is_sound=True),
    "vocoder": Part("the vocoder", (), 8, 1e-4, is_sound=True),
    "sound": Part("the sound", ("refinement", "audio_vae"), 8, 1e-4, is_sound=True),
    "listening": Part("following a given sound", ("sound",), 8, 5e-5, is_sound=True),
    "tiny_decoder": Part("the tiny decoder", ("vae",), 8, 3e-4, is_optional=True),
}
REQUIRED = tuple(name for name, part in PARTS.items() if not part.is_optional)
# What counts more in each phase: where things are, then their motion, then light, then hard clips, and at last detail.
PHASES: Mapping[str, Stress] = {
    "simple": Stress(composition=0.5),
    "compound": Stress(motion=2.0),
    "complex": Stress(motion=1.0, light=2.0),
    "edge_cases": Stress(hard_clips=0.5),
    "refinement": Stress(composition=-0.5),
}
GROUPS: Mapping[str, tuple[str, ...]] = {"denoiser": tuple(PHASES)}  # other names for `--part`


def built_on(parts: Collection[str]) -> list[str]:
    """Return the other parts that need one of these, directly or through others."""
    found = list[str]()
    for name, part in PARTS.items():
        if name not in parts and any(need in parts or need in found for need in part.needs):
            found.append(name)
    return found
