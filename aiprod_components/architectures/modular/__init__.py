"""Declare the `modular` architecture, which serves diffusers' modular pipelines, such as MiniMax-H3 and JoyAI-Echo.

A modular pipeline is a sequence of steps that diffusers calls blocks, and each stage runs some of them (see `blocks.py`). Start at
`kinds.py`, which has a row for each model.
"""

from aiprod_components.architectures.hf.hub_folder import is_modular
from aiprod_components.architectures.modular.options import ModularOptions
from aiprod_components.families.architecture import COMMON_ARGS, Architecture, Lazy, StageCode
from aiprod_components.families.base import RANDOM_WEIGHTS, Family
from aiprod_components.stages import PROMPT_ENHANCER

UNSUPPORTED_ARGS = ("depth_estimator", "pose_estimator")  # common family args that these models do not take

ARCHITECTURE = Architecture[Family](
    name="modular",
    recognizes=lambda args: args.get("weights", RANDOM_WEIGHTS) != RANDOM_WEIGHTS and is_modular(args["weights"]),
    options=ModularOptions,
    # The config args, common to all architectures, that this one accepts.
    common_args=tuple(each for each in COMMON_ARGS if each not in UNSUPPORTED_ARGS),
    make=Lazy(f"{__name__}.folder:make"),
    stages={  # each model's row in `kinds.py` names the networks of its stages
        "prompt_enhancer": PROMPT_ENHANCER,
        "text_encoder": StageCode(f"{__name__}.encoders:ModularPromptEncoder"),
        "vae_encoder": StageCode(f"{__name__}.encoders:ModularVAEEncoder"),
        "denoiser": StageCode(f"{__name__}.denoiser:ModularDenoiser", can_shard=True),
        "audio_decoder": StageCode(f"{__name__}.decoders:ModularAudioDecoder", exists=lambda family: family.makes_audio),
        "vae_decoder": StageCode(f"{__name__}.decoders:ModularVAEDecoder", can_shard=True),
    },
    pipelines=("native",),
    preloads=("diffusers.modular_pipelines.modular_pipeline",),
    outline=Lazy(f"{__name__}.outline:outline"),
)
