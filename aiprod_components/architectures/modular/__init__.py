"""Models that diffusers has as modular pipelines, such as MiniMax-H3 and JoyAI-Echo. `kinds.py` has a row for each.

Each stage runs some of the pipeline's own blocks (`blocks.py`).
"""

from aiprod_components.architectures.hf.hub_folder import is_modular
from aiprod_components.architectures.modular.options import ModularOptions
from aiprod_components.families.architecture import EXTRAS, Architecture, Lazy, StageCode
from aiprod_components.families.base import RANDOM, Family
from aiprod_components.stages import PROMPT_ENHANCER

UNUSED = ("depth_estimator", "pose_estimator")

ARCHITECTURE = Architecture[Family](
    name="modular",
    claims=lambda args: args.get("weights", RANDOM) != RANDOM and is_modular(args["weights"]),
    options=ModularOptions,
    extras=tuple(each for each in EXTRAS if each not in UNUSED),
    make=Lazy(f"{__name__}.folder:make"),
    stages={  # a model's row names their networks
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
