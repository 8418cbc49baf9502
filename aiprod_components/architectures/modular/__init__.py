"""Declare the `modular` architecture, which serves diffusers' modular pipelines, such as MiniMax-H3 and JoyAI-Echo.

A modular pipeline is a sequence of steps that diffusers calls blocks, and each stage runs some of them (see `blocks.py`). Start at
`kinds.py`, which has a row for each model.
"""

from aiprod_components.architectures.hf.hub_folder import is_modular
from aiprod_components.architectures.modular.options import ModularOptions
from aiprod_components.families.architecture import EXTRAS, Architecture, Lazy, StageCode
from aiprod_components.families.base import RANDOM, Family
from aiprod_components.stages import PROMPT_ENHANCER

UNUSED = ("depth_estimator", "pose_estimator")  # common family args that these models do not take

ARCHITECTURE = Architecture[Family](
    name="modular",
    claims=lambda args: args.get("weights", RANDOM) != RANDOM and is_modular(args["weights"]),
    options=ModularOptions,
    # The config args, common to all architectures, that this one accepts.
    extras=tuple(each for each in EXTRAS if each not in UNUSED),
    make=Lazy(f"{__name__}.folder:make"),
    stages={  # each model's row in `kinds.py` names the networks of its stages
        "prompt_enhancer": PROMPT_ENHANCER,
        "text_encoder": StageCode(f"{__name__}.encoders:ModularPromptEncoder"),
        "vae_encoder": StageCode(f"{__name__}.encoders:ModularVAEEncoder"),
        "denoiser": StageCode(f"{__name__}.denoiser:ModularDenoiser", shards=True),
        "audio_decoder": StageCode(f"{__name__}.decoders:ModularAudioDecoder", exists=lambda family: family.makes_audio),
        "vae_decoder": StageCode(f"{__name__}.decoders:ModularVAEDecoder", shards=True),
    },
    pipelines=("native",),
    preloads=("diffusers.modular_pipelines.modular_pipeline",),
    outline=Lazy(f"{__name__}.outline:outline"),
)
