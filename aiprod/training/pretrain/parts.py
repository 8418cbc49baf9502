"""List the parts of a new model in the order in which they are trained.

Most parts are a network, such as the VAE or a LoRA. The denoiser is trained in five phases, and each phase is a
part of its own.
"""

from collections.abc import Collection, Mapping
from dataclasses import dataclass

from aiprod.training.engine.loss_weights import LossEmphasis
from aiprod_components.families.cameras import CAMERA_MOVES

DENOISER_PHASES = ("simple", "compound", "complex", "edge_cases", "refinement")  # the denoiser's five phases, in order
OPTIONAL_CONTROLS = ("depth", "pose", "detail")  # LoRAs that make a video follow a control video; trained only on request
CAMERA_PARTS = {f"camera_{move}": move for move in CAMERA_MOVES}  # each camera move has a LoRA; maps the part's name to the move


@dataclass(frozen=True)
class Part:
    """Describes a part: one network of the model, or one phase of a network's training."""

    title: str  # shown in messages and reports
    network: str  # file name of the trained network, without its ending
    prerequisites: tuple[str, ...]  # the parts that must be finished first, since this part reads their weights
    # The default batch size and learning rate. Both are meant for the full-size model, which `sizes.py` calls "specified".
    batch: int
    learning_rate: float
    # The parts that this part must stay compatible with. If one of them is trained further, this part is briefly
    # trained again to adapt.
    adapts_to: tuple[str, ...] = ()
    is_audio: bool = False
    is_optional: bool = False  # trained only after the user has named this part in a command


def _optional_lora(name: str, title: str) -> Part:
    return Part(title, f"loras/{name}", ("refinement",), 8, 1e-4, adapts_to=DENOISER_PHASES, is_optional=True)


# The positional arguments of each `Part` are: title, network, prerequisites, batch size, learning rate.
PARTS: Mapping[str, Part] = {
    "vae": Part("the VAE", "vae", (), 8, 1e-4),
    # The five phases have the batch sizes and learning rates of AIPROD v2's specification.
    "simple": Part("phase 1, simple clips", "denoiser", ("vae",), 16, 1e-4),
    "compound": Part("phase 2, compound clips", "denoiser", ("simple",), 12, 5e-5),
    "complex": Part("phase 3, complex clips", "denoiser", ("compound",), 12, 5e-5),
    "edge_cases": Part("phase 4, edge cases", "denoiser", ("complex",), 8, 1e-5),
    "refinement": Part("phase 5, the best clips, by a LoRA", "denoiser", ("edge_cases",), 4, 1e-6),
    "upsampler": Part("the upsampler", "upsampler", ("vae",), 8, 1e-4),
    # The denoiser's phases also train the text encoder's last layers. The refiner reads the output of those layers,
    # so it must adapt whenever a phase is trained further.
    "refiner": Part("stage 2", "refiner", ("refinement", "upsampler"), 4, 5e-5, adapts_to=(*DENOISER_PHASES, "upsampler")),
    "distilled": Part("the distilled variant", "loras/distilled", ("refinement",), 12, 5e-5, adapts_to=DENOISER_PHASES),
    "canny": Part("the control for edges", "loras/canny", ("refinement",), 8, 1e-4, adapts_to=DENOISER_PHASES),
    "flow": Part("the control for motion", "loras/flow", ("refinement",), 8, 1e-4, adapts_to=DENOISER_PHASES),
    "preview": Part("the previews", "preview", ("vae",), 4, 1e-4, adapts_to=("vae",)),
    "audio_vae": Part("the audio VAE", "audio_vae", (), 16, 1e-4, is_audio=True),
    "vocoder": Part("the vocoder", "vocoder", (), 8, 1e-4, is_audio=True),
    "sound": Part(
        "the audio", "sound_stream", ("refinement", "audio_vae"), 8, 1e-4, adapts_to=(*DENOISER_PHASES, "audio_vae"), is_audio=True
    ),
    "listening": Part("following given audio", "sound_stream", ("sound",), 8, 5e-5, adapts_to=("sound",), is_audio=True),
    "tiny_decoder": Part("the tiny decoder", "tiny_decoder", ("vae",), 8, 3e-4, adapts_to=("vae",), is_optional=True),
    **{name: _optional_lora(name, f"the control for {name}") for name in OPTIONAL_CONTROLS},
    **{name: _optional_lora(name, f"the camera LoRA for {move.replace('_', ' ')}") for name, move in CAMERA_PARTS.items()},
}
REQUIRED = tuple(name for name, part in PARTS.items() if not part.is_optional)
# What each phase's loss emphasizes: composition, then motion, then light, then hard clips, and finally detail.
PHASES: Mapping[str, LossEmphasis] = {
    "simple": LossEmphasis(composition=0.5),
    "compound": LossEmphasis(motion=2.0),
    "complex": LossEmphasis(motion=1.0, light=2.0),
    "edge_cases": LossEmphasis(hard_clips=0.5),
    "refinement": LossEmphasis(composition=-0.5),
}
GROUPS: Mapping[str, tuple[str, ...]] = {"denoiser": DENOISER_PHASES, "cameras": tuple(CAMERA_PARTS)}  # other names for `--part`


def dependent_parts(parts: Collection[str]) -> list[str]:
    """Return the other parts that need one of these, directly or through others."""
    found = list[str]()
    for name, part in PARTS.items():
        if name not in parts and any(need in parts or need in found for need in part.prerequisites):
            found.append(name)
    return found
