"""Declare the `modular` architecture, which serves diffusers' modular pipelines, such as MiniMax-H3 and JoyAI-Echo.

In diffusers, a modular pipeline is a sequence of "blocks", such as one that encodes the prompt. Each of our stages runs
some of these blocks (see `blocks.py`). Start reading at `kinds.py`, which has a table with a row for each model.
"""

from aiprod_components.architectures.hf.hub_folder import is_modular
from aiprod_components.architectures.modular.options import ModularOptions
from aiprod_components.families.architecture import COMMON_ARGS, Architecture, Lazy, StageCode
from aiprod_components.families.base import RANDOM_WEIGHTS, Family
from aiprod_components.stages import PROMPT_ENHANCER

# COMMON_ARGS are the args that an operator can give to a family of any architecture. Modular models lack these two.
UNSUPPORTED_ARGS = ("depth_estimator", "pose_estimator")

ARCHITECTURE = Architecture[Family](
    name="modular",
    # This architecture serves a family whose arg `weights` names a modular pipeline.
    recognizes=lambda args: args.get("weights", RANDOM_WEIGHTS) != RANDOM_WEIGHTS and is_modular(args["weights"]),
    options=ModularOptions,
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
