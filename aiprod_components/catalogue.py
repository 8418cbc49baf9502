"""The published models that have a short name."""

from dataclasses import dataclass

APACHE, TENCENT = "Apache-2.0", "Tencent Hunyuan Community"


@dataclass(frozen=True)
class Published:
    """A model's name on the Hugging Face Hub, and the gigabytes of its networks as they are served, computed from their widths."""

    repository: str
    gigabytes: int
    licence: str


CATALOGUE = {
    "wan2.2-5b": Published("Wan-AI/Wan2.2-TI2V-5B-Diffusers", 24, APACHE),
    "wan2.2-t2v": Published("Wan-AI/Wan2.2-T2V-A14B-Diffusers", 69, APACHE),
    "wan2.2-i2v": Published("Wan-AI/Wan2.2-I2V-A14B-Diffusers", 69, APACHE),
    "wan2.1-1.3b": Published("Wan-AI/Wan2.1-T2V-1.3B-Diffusers", 15, APACHE),
    "wan2.1-14b": Published("Wan-AI/Wan2.1-T2V-14B-Diffusers", 41, APACHE),
    "wan2.1-i2v-480p": Published("Wan-AI/Wan2.1-I2V-14B-480P-Diffusers", 46, APACHE),
    "wan2.1-i2v-720p": Published("Wan-AI/Wan2.1-I2V-14B-720P-Diffusers", 46, APACHE),
    "wan2.1-flf2v": Published("Wan-AI/Wan2.1-FLF2V-14B-720P-diffusers", 46, APACHE),
    "wan2.1-vace-1.3b": Published("Wan-AI/Wan2.1-VACE-1.3B-diffusers", 16, APACHE),
    "wan2.1-vace-14b": Published("Wan-AI/Wan2.1-VACE-14B-diffusers", 47, APACHE),
    "fastwan2.2-5b": Published("FastVideo/FastWan2.2-TI2V-5B-FullAttn-Diffusers", 24, APACHE),
    "hunyuan1.5-480p": Published("hunyuanvideo-community/HunyuanVideo-1.5-Diffusers-480p_t2v", 34, TENCENT),
    "hunyuan1.5-720p": Published("hunyuanvideo-community/HunyuanVideo-1.5-Diffusers-720p_t2v", 34, TENCENT),
    "ltx-video": Published("Lightricks/LTX-Video", 14, "LTX-Video Open Weights"),
    "skyreels-v2": Published("Skywork/SkyReels-V2-T2V-14B-540P-Diffusers", 41, "Skywork Community"),
    "cogvideox-5b": Published("zai-org/CogVideoX-5b", 21, "CogVideoX"),
    "mochi": Published("genmo/mochi-1-preview", 31, APACHE),
    "kandinsky5-lite": Published("kandinskylab/Kandinsky-5.0-T2V-Lite-sft-5s-Diffusers", 21, "MIT"),
    "qwen-image": Published("Qwen/Qwen-Image", 58, APACHE),
    "z-image-turbo": Published("Tongyi-MAI/Z-Image-Turbo", 21, APACHE),
    "flux.1-schnell": Published("black-forest-labs/FLUX.1-schnell", 34, APACHE),
    "flux.1-dev": Published("black-forest-labs/FLUX.1-dev", 34, "FLUX non-commercial; gated"),
    "flux.2-klein-4b": Published("black-forest-labs/FLUX.2-klein-4B", 16, APACHE),
    "flux.2-dev": Published("black-forest-labs/FLUX.2-dev", 113, "FLUX non-commercial; gated"),
}
