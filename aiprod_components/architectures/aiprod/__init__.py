"""Declare the AIPROD v2 architecture, which serves the models that users train and the built-in miniature.

`ARCHITECTURE` maps each stage to the class that runs it and to the networks that it loads. Classes are named by strings, so they are
imported only when needed.
"""

from aiprod_components.architectures.aiprod.options import BackboneOptions
from aiprod_components.architectures.aiprod.recognition import default_name, is_aiprod_model
from aiprod_components.families.architecture import OWN_SAMPLER_PIPELINES, Architecture, Lazy, StageCode
from aiprod_components.families.base import Family
from aiprod_components.stages import OPTICAL_FLOW, PROMPT_ENHANCER, REWARD

# The upsampler networks. `upsampler` doubles height and width, and `temporal_upsampler` doubles the frame rate.
# In the other names, the numbers are a fraction: `upsampler_3_2` multiplies height and width by 3/2.
UPSAMPLERS = ("upsampler", "temporal_upsampler", "upsampler_3_2", "upsampler_3_4", "upsampler_4_1")

ARCHITECTURE = Architecture[Family](
    name="aiprod",
    names=("miniature", "aiprod"),  # the family names that are reserved for this architecture
    # `args` are a model's arguments in the serve config. This returns whether their weights are an AIPROD v2 model.
    recognizes=lambda args: "weights" in args and is_aiprod_model(args["weights"]),
    default_name=default_name,
    options=BackboneOptions,
    make=Lazy(f"{__name__}.sizes:make"),  # builds a family from its name, weights folder and options
    stages={
        "prompt_enhancer": PROMPT_ENHANCER,
        "text_encoder": StageCode(f"{__name__}.text_encoder:PromptEncoder", ("text_encoder",)),
        "vae_encoder": StageCode(f"{__name__}.vae_encoder:VAEEncoder", ("vae",)),
        "audio_encoder": StageCode(f"{__name__}.audio:AudioEncoder", ("audio_vae",), exists=lambda family: family.makes_audio),
        "denoiser": StageCode(f"{__name__}.denoiser:Denoiser", ("denoiser", "preview", "sound_stream"), can_batch=True),
        "reward": REWARD,
        "upsampler": StageCode(f"{__name__}.upsampler:Upsampler", UPSAMPLERS),
        "refiner": StageCode(f"{__name__}.denoiser:Refiner", ("refiner", "preview"), can_batch=True),
        "audio_decoder": StageCode(f"{__name__}.audio:AudioDecoder", ("audio_vae", "vocoder"), exists=lambda family: family.makes_audio),
        "vae_decoder": StageCode(f"{__name__}.vae_decoder:VAEDecoder", ("vae",)),
        "optical_flow": OPTICAL_FLOW,
    },
    pipelines=OWN_SAMPLER_PIPELINES,  # the pipelines for models that run in this project's own sampler
    # Builds the family without weights, for rehearsals.
    outline=Lazy(f"{__name__}.family:outline"),
    training=Lazy(f"{__name__}.training:TRAINING"),
    warnings=Lazy(f"{__name__}.warnings:warn_of_request"),
    audio_is_optional=True,  # videos are made without audio if the audio stages are not deployed
    # Modules that are slow to import. The tests' clusters import them once for all workers.
    preloads=("aiprod_components.models.aiprod_v2.builder", f"{__name__}.denoiser", f"{__name__}.vae_decoder"),
)
