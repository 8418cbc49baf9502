"""List the published models that have a short name, such as `wan2.2-5b`.

The file also lists the default helper models, such as the prompt enhancer and the depth estimator.
"""

import os
from collections.abc import Mapping
from dataclasses import dataclass, field

from aiprod_components.hub.licences import (
    APACHE,
    COGVIDEOX,
    FLUX_1,
    FLUX_2,
    JOYAI_ECHO,
    LTX_20,
    LTX_23,
    LTX_25,
    LTX_VIDEO,
    MINIMAX_H3,
    MIT,
    SKYWORK,
    TENCENT,
    Licence,
)

# Stage 2 of LTX-2 needs an upsampler and a distilled LoRA. Where a model's diffusers folder lacks them, they come from
# these sources. The suffix `_20` means LTX-2.0, and `_23` means LTX-2.3.
UPSAMPLER_23 = "dg845/LTX-2.3-Spatial-Upsampler-Diffusers"
DISTILLED_20 = "Lightricks/LTX-2/ltx-2-19b-distilled-lora-384.safetensors"
DISTILLED_23 = "Lightricks/LTX-2.3/ltx-2.3-22b-distilled-lora-384-1.1.safetensors"


@dataclass(frozen=True)
class PublishedModel:
    """A model on the Hugging Face Hub.

    `gigabytes` is the size of its weights in the precision in which they are served, computed from the model's dimensions.
    """

    repository: str
    gigabytes: int
    licence: Licence
    architecture: str | None = None  # such as "ltx2"; None where the architecture follows from the family's args
    # Defaults for the family's args (its settings in the config). They name parts that come from other repositories.
    args: Mapping[str, str] = field(default_factory=dict[str, str])


CATALOGUE = {
    "wan2.2-5b": PublishedModel("Wan-AI/Wan2.2-TI2V-5B-Diffusers", 24, APACHE),
    "wan2.2-t2v": PublishedModel("Wan-AI/Wan2.2-T2V-A14B-Diffusers", 69, APACHE),
    "wan2.2-i2v": PublishedModel("Wan-AI/Wan2.2-I2V-A14B-Diffusers", 69, APACHE),
    "wan2.1-1.3b": PublishedModel("Wan-AI/Wan2.1-T2V-1.3B-Diffusers", 15, APACHE),
    "wan2.1-14b": PublishedModel("Wan-AI/Wan2.1-T2V-14B-Diffusers", 41, APACHE),
    "wan2.1-i2v-480p": PublishedModel("Wan-AI/Wan2.1-I2V-14B-480P-Diffusers", 46, APACHE),
    "wan2.1-i2v-720p": PublishedModel("Wan-AI/Wan2.1-I2V-14B-720P-Diffusers", 46, APACHE),
    "wan2.1-flf2v": PublishedModel("Wan-AI/Wan2.1-FLF2V-14B-720P-diffusers", 46, APACHE),
    "wan2.1-vace-1.3b": PublishedModel("Wan-AI/Wan2.1-VACE-1.3B-diffusers", 16, APACHE),
    "wan2.1-vace-14b": PublishedModel("Wan-AI/Wan2.1-VACE-14B-diffusers", 47, APACHE),
    "fastwan2.2-5b": PublishedModel("FastVideo/FastWan2.2-TI2V-5B-FullAttn-Diffusers", 24, APACHE),
    # The next five short names equal the names that `aiprod serve ORG/NAME` derives from their repositories.
    # TurboWan's authors publish only pickle files, so we list third-party conversions, the same that SGLang serves.
    "fastwan2.1-t2v-1.3b": PublishedModel("FastVideo/FastWan2.1-T2V-1.3B-Diffusers", 15, APACHE),
    "fastwan2.1-t2v-14b": PublishedModel("FastVideo/FastWan2.1-T2V-14B-Diffusers", 43, APACHE),
    "turbowan2.1-t2v-1.3b": PublishedModel("IPostYellow/TurboWan2.1-T2V-1.3B-Diffusers", 15, APACHE),
    "turbowan2.1-t2v-14b": PublishedModel("IPostYellow/TurboWan2.1-T2V-14B-Diffusers", 41, APACHE),
    "turbowan2.2-i2v-a14b": PublishedModel("IPostYellow/TurboWan2.2-I2V-A14B-Diffusers", 69, APACHE),
    "ltx2.0": PublishedModel("Lightricks/LTX-2", 68, LTX_20, "ltx2", {"distilled_lora": DISTILLED_20}),
    "ltx2.3": PublishedModel(
        "diffusers/LTX-2.3-Diffusers", 71, LTX_23, "ltx2", {"upsampler": UPSAMPLER_23, "distilled_lora": DISTILLED_23}
    ),
    "ltx2.3-distilled": PublishedModel("diffusers/LTX-2.3-Distilled-Diffusers", 71, LTX_23, "ltx2", {"upsampler": UPSAMPLER_23}),
    "ltx2.5": PublishedModel("Lightricks/LTX-2.5-Diffusers", 71, LTX_25, "ltx2"),
    "minimax-h3": PublishedModel("MiniMaxAI/MiniMax-H3", 125, MINIMAX_H3, "modular"),
    "joyai-echo": PublishedModel("jdopensource/JoyAI-Echo", 70, JOYAI_ECHO, "modular", {"text_model": "google/gemma-3-12b-it"}),
    "hunyuan1.5-480p": PublishedModel("hunyuanvideo-community/HunyuanVideo-1.5-Diffusers-480p_t2v", 34, TENCENT),
    "hunyuan1.5-720p": PublishedModel("hunyuanvideo-community/HunyuanVideo-1.5-Diffusers-720p_t2v", 34, TENCENT),
    "ltx-video": PublishedModel("Lightricks/LTX-Video", 14, LTX_VIDEO),
    "skyreels-v2": PublishedModel("Skywork/SkyReels-V2-T2V-14B-540P-Diffusers", 41, SKYWORK),
    "cogvideox-5b": PublishedModel("zai-org/CogVideoX-5b", 21, COGVIDEOX),
    "mochi": PublishedModel("genmo/mochi-1-preview", 31, APACHE),
    "kandinsky5-lite": PublishedModel("kandinskylab/Kandinsky-5.0-T2V-Lite-sft-5s-Diffusers", 21, MIT),
    "qwen-image": PublishedModel("Qwen/Qwen-Image", 58, APACHE),
    "z-image-turbo": PublishedModel("Tongyi-MAI/Z-Image-Turbo", 21, APACHE),
    "flux.1-schnell": PublishedModel("black-forest-labs/FLUX.1-schnell", 34, APACHE),
    "flux.1-dev": PublishedModel("black-forest-labs/FLUX.1-dev", 34, FLUX_1),
    "flux.2-klein-4b": PublishedModel("black-forest-labs/FLUX.2-klein-4B", 16, APACHE),
    "flux.2-dev": PublishedModel("black-forest-labs/FLUX.2-dev", 113, FLUX_2),
}

# Download sizes in GB, summed from the published lists of tensors. Many tensors are stored in float32.
LISTED_DOWNLOADS = {"wan2.2-t2v": 126, "z-image-turbo": 33}
# Estimated download sizes in GB. They assume the storage format of Wan 2.2 T2V, or of LTX-2.3 distilled (95 GB without
# the upsampler).
ESTIMATED_DOWNLOADS = {"wan2.2-i2v": 126, "wan2.2-5b": 34, "ltx2.3-distilled": 96, "ltx2.3": 104}

# The model that the value `default` selects, for each arg, recipe key or option that accepts it. All are Apache-2.0.
DEFAULT_PARTS = {
    "prompt_enhancer": "Qwen/Qwen3-1.7B",  # 4 GB; writes over a hundred languages, and fits beside a video model
    "pretrained": "google/mt5-base",  # 2.3 GB; as large as the text encoder of AIPROD v2, and reads 101 languages
    "depth_estimator": "depth-anything/Depth-Anything-V2-Small-hf",  # 0.1 GB; its larger sizes are not for commercial use
    "pose_estimator": "usyd-community/vitpose-base-simple",  # 0.3 GB
    "dinov2": "facebook/dinov2-large",  # 1.2 GB; papers compute their Fréchet distances with ViT-L/14
}


@dataclass(frozen=True)
class Download:
    """The size of a model's download, in GB."""

    least_gb: int
    most_gb: int
    estimated: bool


def download_of(name: str) -> Download:
    """Return the size of a download. Where the files' dtypes are not known, it lies between bfloat16 and float32."""
    if size := LISTED_DOWNLOADS.get(name) or ESTIMATED_DOWNLOADS.get(name):
        return Download(size, size, estimated=name not in LISTED_DOWNLOADS)
    served = CATALOGUE[name].gigabytes
    return Download(served, 2 * served, estimated=True)


def or_default(text: str, *, part: str) -> str:
    """Resolve `default` to its repository on the Hub. Return any other text unchanged, also `default` if a folder has
    that name.
    """
    return DEFAULT_PARTS.get(part, text) if text == "default" and not os.path.lexists(text) else text


def short_name(weights: str) -> str | None:
    """Return the short name of ORG/NAME[@REVISION], or None."""
    return next((name for name, each in CATALOGUE.items() if each.repository == weights.partition("@")[0]), None)
