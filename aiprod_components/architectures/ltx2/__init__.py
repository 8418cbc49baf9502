"""Declare the `ltx2` architecture, which serves LTX-2 versions 2.0, 2.3 and 2.5 from a diffusers folder.

Its stages answer the same calls as those of AIPROD v2. Its transformer predicts video and audio together, and the
sampler follows diffusers' order of operations. Start at `family.py` and `denoiser.py`.
"""

from typing import Any

from aiprod_components.architectures.hf.hub_folder import pipeline_class
from aiprod_components.architectures.ltx2.options import LTX2Options
from aiprod_components.families.architecture import OWN_SAMPLER_PIPELINES, Architecture, Lazy, StageCode
from aiprod_components.families.base import Family
from aiprod_components.stages import OPTICAL_FLOW, PROMPT_ENHANCER, REWARD


def _fused_lora(family: Any) -> object:
    """Return a value that identifies the LoRA that is fused into the refiner's transformer, or None without such a LoRA.

    Two stages share a loaded network only if their `modification` values are equal. This is the refiner's value.
    So a refiner with a fused LoRA loads its own transformer, instead of changing the denoiser's.
    """
    return ("fused", family.lora_files.get("distilled")) if family.refines_by_lora else None


ARCHITECTURE = Architecture[Family](
    name="ltx2",
    names=("ltx2",),  # the family names that are reserved for this architecture
    recognizes=lambda args: "weights" in args and pipeline_class(args["weights"]).startswith("LTX2"),
    default_name=lambda weights: "ltx2",
    options=LTX2Options,
    make=Lazy(f"{__name__}.family:make"),
    # A `StageCode` takes the stage's class, and then the subfolders of the networks that the stage loads.
    stages={
        "prompt_enhancer": PROMPT_ENHANCER,
        "text_encoder": StageCode(f"{__name__}.text_encoder:LTX2PromptEncoder", ("text_encoder", "connectors")),
        "vae_encoder": StageCode(f"{__name__}.vae_encoder:LTX2VAEEncoder", ("vae",)),
        "audio_encoder": StageCode(f"{__name__}.audio:LTX2AudioEncoder", ("audio_vae",), exists=lambda family: family.makes_audio),
        # The denoiser's subfolder depends on the variant, dev or distilled, so `LTX2Family.networks_of` supplies it.
        "denoiser": StageCode(f"{__name__}.denoiser:LTX2Denoiser", can_batch=True, can_shard=True),
        "reward": REWARD,
        "upsampler": StageCode(f"{__name__}.upsampler:LTX2Upsampler", ("latent_upsampler", "temporal_latent_upsampler")),
        "refiner": StageCode(
            f"{__name__}.denoiser:LTX2Refiner", ("transformer",), can_batch=True, can_shard=True, modification=_fused_lora
        ),
        "audio_decoder": StageCode(
            f"{__name__}.audio:LTX2AudioDecoder", ("audio_vae", "vocoder"), exists=lambda family: family.makes_audio
        ),
        "vae_decoder": StageCode(f"{__name__}.vae_decoder:LTX2VAEDecoder", ("vae",), can_shard=True),
        "optical_flow": OPTICAL_FLOW,
    },
    pipelines=OWN_SAMPLER_PIPELINES,
    preloads=("diffusers.pipelines.ltx2.pipeline_ltx2",),  # a slow import that the stages share
    # Builds a family that can plan requests on a machine that lacks the model's folder.
    without_weights=Lazy(f"{__name__}.family:guess_family"),
    outline=Lazy(f"{__name__}.outline:outline"),  # builds the family on the meta device, for `aiprod fit`
    training=Lazy(f"{__name__}.training:TRAINING"),
    trains_audio=True,
    convert=Lazy(f"{__name__}.convert:convert_file"),
)
