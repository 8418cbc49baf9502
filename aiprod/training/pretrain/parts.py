"""List the parts of a new model (its networks, and the denoiser's five phases) in the order in which they are trained."""

from collections.abc import Collection, Mapping
from dataclasses import dataclass

from aiprod.training.engine.loss_weights import Stress
from aiprod_components.families.cameras import MOVES

DENOISER = ("simple", "compound", "complex", "edge_cases", "refinement")
OPTIONAL_CONTROLS = ("depth", "pose", "detail")
CAMERAS = {f"camera_{move}": move for move in MOVES}  # the camera move of each camera LoRA's part


@dataclass(frozen=True)
class Part:
    """Describes a part, which trains the `network` of that file name. `batch` and `learning_rate` are for the size `specified`.

    `needs` are the parts whose weights it reads. When a part that it `runs_with` is trained further, it is trained again
    briefly, to adapt. A run has a part that `is_optional` only once a command has named it.
    """

    title: str
    network: str
    needs: tuple[str, ...]
    batch: int
    learning_rate: float
    runs_with: tuple[str, ...] = ()
    is_audio: bool = False
    is_optional: bool = False


def _optional_lora(name: str, title: str) -> Part:
    return Part(title, f"loras/{name}", ("refinement",), 8, 1e-4, runs_with=DENOISER, is_optional=True)


PARTS: Mapping[str, Part] = {
    "vae": Part("the VAE", "vae", (), 8, 1e-4),
    # The five phases have the batches and rates of the specification.
    "simple": Part("phase 1, simple clips", "denoiser", ("vae",), 16, 1e-4),
    "compound": Part("phase 2, compound clips", "denoiser", ("simple",), 12, 5e-5),
    "complex": Part("phase 3, complex clips", "denoiser", ("compound",), 12, 5e-5),
    "edge_cases": Part("phase 4, edge cases", "denoiser", ("complex",), 8, 1e-5),
    "refinement": Part("phase 5, the best clips, by a LoRA", "denoiser", ("edge_cases",), 4, 1e-6),
    "upsampler": Part("the upsampler", "upsampler", ("vae",), 8, 1e-4),
    # The phases also train the text encoder's last layers, whose output the refiner gets.
    "refiner": Part("stage 2", "refiner", ("refinement", "upsampler"), 4, 5e-5, runs_with=(*DENOISER, "upsampler")),
    "distilled": Part("the distilled variant", "loras/distilled", ("refinement",), 12, 5e-5, runs_with=DENOISER),
    "canny": Part("the control for edges", "loras/canny", ("refinement",), 8, 1e-4, runs_with=DENOISER),
    "flow": Part("the control for motion", "loras/flow", ("refinement",), 8, 1e-4, runs_with=DENOISER),
    "preview": Part("the previews", "preview", ("vae",), 4, 1e-4, runs_with=("vae",)),
    "audio_vae": Part("the audio VAE", "audio_vae", (), 16, 1e-4, is_audio=True),
    "vocoder": Part("the vocoder", "vocoder", (), 8, 1e-4, is_audio=True),
    "sound": Part("the sound", "sound_stream", ("refinement", "audio_vae"), 8, 1e-4, runs_with=(*DENOISER, "audio_vae"), is_audio=True),
    "listening": Part("following a given sound", "sound_stream", ("sound",), 8, 5e-5, runs_with=("sound",), is_audio=True),
    "tiny_decoder": Part("the tiny decoder", "tiny_decoder", ("vae",), 8, 3e-4, runs_with=("vae",), is_optional=True),
    **{name: _optional_lora(name, f"the control for {name}") for name in OPTIONAL_CONTROLS},
    **{name: _optional_lora(name, f"the camera LoRA for {move.replace('_', ' ')}") for name, move in CAMERAS.items()},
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
GROUPS: Mapping[str, tuple[str, ...]] = {"denoiser": DENOISER, "cameras": tuple(CAMERAS)}  # other names for `--part`


def built_on(parts: Collection[str]) -> list[str]:
    """Return the other parts that need one of these, directly or through others."""
    found = list[str]()
    for name, part in PARTS.items():
        if name not in parts and any(need in parts or need in found for need in part.needs):
            found.append(name)
    return found
