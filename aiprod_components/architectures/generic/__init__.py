"""Declare the `generic` architecture, the fallback for video pipelines (from diffusers or a plugin) that have no tuned architecture.

The denoiser calls the unmodified pipeline (`stages.py`). The text encoder and the VAE decoder get stages of their own only if the
pipeline's source shows that this changes no result (`splits.py`). `inspection.py` finds the pipeline's parameters and defaults.
"""

from aiprod_components.architectures.generic.options import GenericOptions
from aiprod_components.families.architecture import LORA_BUDGET_ARGS, Architecture, Lazy, StageCode
from aiprod_components.families.base import RANDOM_WEIGHTS, Family
from aiprod_components.media.output.options import ENCODING_ARGS
from aiprod_components.stages import PROMPT_ENHANCER

ARCHITECTURE = Architecture[Family](
    name="generic",
    # Accept every model with real weights. The other architectures are asked first, so this one gets only the rest.
    recognizes=lambda args: args.get("weights", RANDOM_WEIGHTS) != RANDOM_WEIGHTS,
    options=GenericOptions,
    common_args=("weights", "loras", *LORA_BUDGET_ARGS, "prompt_enhancer", "watermark", *ENCODING_ARGS, "plugins"),
    unknown_arg_error="{option} is no option of {name}, which takes the generic path; its options are {options}",
    make=Lazy(f"{__name__}.family:make"),
    loads_plugin_classes=True,
    stages={  # no networks are listed here, since they differ from model to model
        "prompt_enhancer": PROMPT_ENHANCER,
        "text_encoder": StageCode(
            f"{__name__}.stages:GenericPromptEncoder", exists=lambda family: bool(family.networks_of("text_encoder"))
        ),
        "denoiser": StageCode(f"{__name__}.stages:GenericDenoiser"),
        "vae_decoder": StageCode(f"{__name__}.stages:GenericDecoder"),
    },
    pipelines=("native",),
    preloads=("diffusers.pipelines.pipeline_utils",),
    is_placed_by_weights=True,
)
