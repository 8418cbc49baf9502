"""Build tiny pipelines of diffusers that AIPROD is not tuned for, with random weights."""

from collections.abc import Callable
from typing import Any

import diffusers
import torch
from transformers import (
    CLIPImageProcessor,
    CLIPVisionConfig,
    CLIPVisionModelWithProjection,
    Gemma2Config,
    Gemma2Model,
    LlamaConfig,
    LlamaModel,
)

from testbed.models.tiny_diffusers import (
    QWEN,
    WAN_IMAGE_SHAPE,
    WAN_SCHEDULE,
    WAN_SHAPE,
    WAN_SIZE,
    WIDTH,
    clip,
    cogvideox,
    eyes,
    lively,
    qwen_tokenizer,
    skyreels,
    t5,
    t5_tokenizer,
    wan,
    wan_vae,
)

FORBIDDEN_WORD = "forbidden"


class GuardrailStandIn(torch.nn.Module):
    """Stands in for the guardrail of Cosmos, which is a package of its own with large models. It refuses a word, and darkens frames."""

    def check_text_safety(self, prompt: str) -> bool:
        return FORBIDDEN_WORD not in prompt

    def check_video_safety(self, frames: Any) -> Any:
        return frames // 2

    @property
    def device(self) -> torch.device:
        return torch.device("cpu")

    @property
    def dtype(self) -> torch.dtype:
        return torch.float32


def wan_animate() -> Any:
    motion = {"motion_encoder_channel_sizes": {"4": 8, "8": 8, "16": 8}, "motion_encoder_size": 16, "motion_style_dim": 8, "motion_dim": 4}
    face = {"motion_encoder_dim": 16, "face_encoder_hidden_dim": 16, "face_encoder_num_heads": 2, "inject_face_latents_blocks": 2}
    transformer = diffusers.WanAnimateTransformer3DModel(**WAN_SIZE, **WAN_IMAGE_SHAPE, **motion, **face)
    return wan(diffusers.WanAnimatePipeline, transformer=lively(transformer), **eyes())


def cosmos_transformer(**shape: Any) -> Any:
    """Without the padding mask of the published ones, which diffusers resizes with torchvision."""
    size = {"num_attention_heads": 2, "attention_head_dim": 16, "num_layers": 2, "mlp_ratio": 2, "adaln_lora_dim": 4}
    return lively(
        diffusers.CosmosTransformer3DModel(text_embed_dim=WIDTH, max_size=(8, 32, 32), concat_padding_mask=False, **size, **shape)
    )


def cosmos() -> Any:
    widths = {"encoder_block_out_channels": (8,) * 4, "decode_block_out_channels": (8,) * 4}
    return diffusers.CosmosTextToWorldPipeline(
        transformer=cosmos_transformer(),
        vae=lively(diffusers.AutoencoderKLCosmos(num_layers=1, **widths)),
        scheduler=diffusers.EDMEulerScheduler(final_sigmas_type="sigma_min"),
        text_encoder=t5(),
        tokenizer=t5_tokenizer(),
        safety_checker=GuardrailStandIn(),
    )


def sana_video() -> Any:
    heads = {"num_attention_heads": 2, "attention_head_dim": 12, "num_cross_attention_heads": 2, "cross_attention_head_dim": 12}
    transformer = diffusers.SanaVideoTransformer3DModel(num_layers=2, cross_attention_dim=24, caption_channels=16, **heads)
    return diffusers.SanaVideoPipeline(
        transformer=lively(transformer),
        vae=wan_vae(),
        scheduler=diffusers.DPMSolverMultistepScheduler(**WAN_SCHEDULE),
        text_encoder=lively(Gemma2Model(Gemma2Config(**QWEN | {"num_hidden_layers": 1}, head_dim=8))),
        tokenizer=qwen_tokenizer(),
    )


def stable_video_diffusion() -> Any:
    unet = diffusers.UNetSpatioTemporalConditionModel(
        down_block_types=("CrossAttnDownBlockSpatioTemporal", "DownBlockSpatioTemporal"),
        up_block_types=("UpBlockSpatioTemporal", "CrossAttnUpBlockSpatioTemporal"),
        block_out_channels=(32, 32),
        layers_per_block=1,
        num_attention_heads=4,
        cross_attention_dim=WIDTH,
        addition_time_embed_dim=8,
        projection_class_embeddings_input_dim=24,
        num_frames=4,
    )
    size = {"hidden_size": WIDTH, "projection_dim": WIDTH, "intermediate_size": 37, "num_hidden_layers": 1, "num_attention_heads": 4}
    return diffusers.StableVideoDiffusionPipeline(
        unet=lively(unet),
        vae=lively(diffusers.AutoencoderKLTemporalDecoder(down_block_types=("DownEncoderBlock2D",) * 3, block_out_channels=(32,) * 3)),
        scheduler=diffusers.EulerDiscreteScheduler(prediction_type="v_prediction", timestep_type="continuous", use_karras_sigmas=True),
        image_encoder=lively(CLIPVisionModelWithProjection(CLIPVisionConfig(image_size=224, patch_size=56, **size))),
        feature_extractor=CLIPImageProcessor(),
    )


def hunyuan_video() -> Any:
    size = {"num_attention_heads": 2, "attention_head_dim": 12, "num_layers": 1, "num_single_layers": 1, "num_refiner_layers": 1}
    shape = {"in_channels": 4, "out_channels": 4, "text_embed_dim": 16, "pooled_projection_dim": WIDTH, "rope_axes_dim": (4, 4, 4)}
    encoder, tokenizer = clip()
    return diffusers.HunyuanVideoPipeline(
        transformer=lively(diffusers.HunyuanVideoTransformer3DModel(**size, **shape)),
        vae=lively(
            diffusers.AutoencoderKLHunyuanVideo(latent_channels=4, block_out_channels=(8,) * 4, layers_per_block=1, norm_num_groups=4)
        ),
        scheduler=diffusers.FlowMatchEulerDiscreteScheduler(shift=7.0),
        text_encoder=lively(LlamaModel(LlamaConfig(**QWEN))),
        tokenizer=qwen_tokenizer(),
        text_encoder_2=encoder,
        tokenizer_2=tokenizer,
    )


def animatediff() -> Any:
    """A UNet for images and its motion layers, which the pipeline joins when it is built."""
    size = {"block_out_channels": (8, 8), "layers_per_block": 1, "norm_num_groups": 2, "cross_attention_dim": WIDTH, "sample_size": 4}
    blocks = {"down_block_types": ("CrossAttnDownBlock2D", "DownBlock2D"), "up_block_types": ("UpBlock2D", "CrossAttnUpBlock2D")}
    motion = {"motion_layers_per_block": 1, "motion_norm_num_groups": 2, "motion_num_attention_heads": 2}
    unet = lively(diffusers.UNet2DConditionModel(**size, **blocks))
    encoder, tokenizer = clip()
    pipeline = diffusers.AnimateDiffPipeline(
        unet=unet,
        motion_adapter=lively(diffusers.MotionAdapter(block_out_channels=(8, 8), **motion)),
        vae=vae_of_four_channels(),
        scheduler=diffusers.DDIMScheduler(clip_sample=False, steps_offset=1),
        text_encoder=encoder,
        tokenizer=tokenizer,
    )
    pipeline.unet = unet
    return pipeline


def vae_of_four_channels() -> Any:
    blocks = {"down_block_types": ["DownEncoderBlock2D"] * 4, "up_block_types": ["UpDecoderBlock2D"] * 4, "block_out_channels": [8] * 4}
    return lively(diffusers.AutoencoderKL(norm_num_groups=4, **blocks))


def latte() -> Any:
    size = {"num_attention_heads": 2, "attention_head_dim": 8, "num_layers": 1, "cross_attention_dim": 16, "caption_channels": WIDTH}
    shape = {"in_channels": 4, "out_channels": 8, "sample_size": 4, "patch_size": 2, "video_length": 4}
    return diffusers.LattePipeline(
        transformer=lively(diffusers.LatteTransformer3DModel(norm_type="ada_norm_single", **size, **shape)),
        vae=vae_of_four_channels(),
        scheduler=diffusers.DDIMScheduler(),
        text_encoder=t5(),
        tokenizer=t5_tokenizer(),
    )


MODELS: dict[str, Callable[[], Any]] = {
    "wan-video-to-video": lambda: wan(diffusers.WanVideoToVideoPipeline),
    "wan-animate": wan_animate,
    "cosmos": cosmos,
    "sana-video": sana_video,
    "stable-video-diffusion": stable_video_diffusion,
    "hunyuan-video": hunyuan_video,
    "cogvideox-video-to-video": lambda: cogvideox(diffusers.CogVideoXVideoToVideoPipeline),
    "animatediff": animatediff,
    "latte": latte,
    "skyreels-diffusion-forcing": lambda: skyreels(
        diffusers.SkyReelsV2DiffusionForcingPipeline, shape=WAN_SHAPE | {"inject_sample_info": True}
    ),
}


def write_untuned(name: str, folder: Any) -> None:
    """Write a model's folder. Like the published ones, that of Cosmos has no guardrail: the pipeline makes its own."""
    with torch.random.fork_rng([]):
        torch.manual_seed(0)
        pipeline = MODELS[name]()
    if hasattr(pipeline, "safety_checker"):
        pipeline.safety_checker = None
    pipeline.save_pretrained(folder)
