"""Write tiny folders of diffusers' models with random weights, in the layout and the geometry of the real ones."""

from collections.abc import Callable, Mapping
from pathlib import Path
from typing import Any

import diffusers
import torch
from diffusers.guiders import ClassifierFreeGuidance
from transformers import (
    ByT5Tokenizer,
    CLIPImageProcessor,
    CLIPTextConfig,
    CLIPTextModel,
    CLIPTokenizer,
    CLIPVisionConfig,
    CLIPVisionModel,
    Mistral3Config,
    Mistral3ForConditionalGeneration,
    Qwen2_5_VLConfig,
    Qwen2_5_VLForConditionalGeneration,
    Qwen2_5_VLTextConfig,
    Qwen2_5_VLTextModel,
    Qwen2Tokenizer,
    Qwen3Config,
    Qwen3ForCausalLM,
    Qwen3Model,
    SiglipImageProcessor,
    SiglipVisionConfig,
    SiglipVisionModel,
    T5Config,
    T5EncoderModel,
    T5Tokenizer,
    UMT5Config,
    UMT5EncoderModel,
)
from transformers.convert_slow_tokenizer import bytes_to_unicode

from testbed.models.sparse_wans import SPARSE

LETTERS = "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ,."
WIDTH = 32  # of text encoders
CHAT_MARKS = ("<|im_start|>", "<|im_end|>")
CHAT = (
    "{% for m in messages %}<|im_start|>{{ m['role'] + '\\n' + (m['content'] if m['content'] is string else m['content'][0]['text']) }}"
    "<|im_end|>\\n{% endfor %}{% if add_generation_prompt %}<|im_start|>assistant\\n{% endif %}"
)


def lively(network: Any, *, seed: int = 0) -> Any:
    """Add noise to every weight: nothing is zero, so that every input matters."""
    generator = torch.Generator().manual_seed(seed)
    with torch.no_grad():
        for weight in network.parameters():
            weight.add_(torch.randn(weight.shape, generator=generator) * (0.1 if weight.ndim > 1 else 0.02))
    return network.eval()


def t5_tokenizer() -> T5Tokenizer:
    pieces = [("<pad>", 0.0), ("</s>", 0.0), ("<unk>", 0.0), ("▁", -2.0), *((letter, -3.0) for letter in LETTERS)]
    return T5Tokenizer(vocab=pieces, extra_ids=0)


T5 = {"vocab_size": 512, "d_model": WIDTH, "d_kv": 8, "d_ff": 37, "num_layers": 2, "num_heads": 4}


def umt5() -> Any:
    return lively(UMT5EncoderModel(UMT5Config(**T5)))


def t5() -> Any:
    return lively(T5EncoderModel(T5Config(**T5)))


def qwen_tokenizer() -> Qwen2Tokenizer:
    """One token a byte, and the marks of a chat."""
    names = [*bytes_to_unicode().values(), "<|endoftext|>", *CHAT_MARKS]
    tokenizer = Qwen2Tokenizer(vocab={name: number for number, name in enumerate(names)}, merges=[])
    tokenizer.add_special_tokens({"additional_special_tokens": list(CHAT_MARKS)})
    tokenizer.chat_template = CHAT
    return tokenizer


QWEN = {
    "vocab_size": 512,
    "hidden_size": 16,
    "intermediate_size": 16,
    "num_hidden_layers": 3,
    "num_attention_heads": 2,
    "num_key_value_heads": 2,
    "bos_token_id": 1,
    "eos_token_id": 2,
}
QWEN_VL = QWEN | {"rope_theta": 1e6, "rope_scaling": {"mrope_section": [1, 1, 2], "rope_type": "default", "type": "default"}}


# As diffusers' conversion scripts write it, whatever the model is published with.
WAN_SCHEDULE = {"prediction_type": "flow_prediction", "use_flow_sigmas": True, "flow_shift": 3.0}


WAN_SIZE = {"num_attention_heads": 2, "attention_head_dim": 12, "freq_dim": 32, "ffn_dim": 32, "num_layers": 2, "rope_max_seq_len": 32}
WAN_SHAPE = {"in_channels": 16, "out_channels": 16, "text_dim": WIDTH}
WAN_IMAGE_SHAPE = WAN_SHAPE | {"in_channels": 36, "image_dim": WIDTH, "added_kv_proj_dim": 24}


def wan_transformer(*, seed: int = 0, **shape: int) -> Any:
    return lively(diffusers.WanTransformer3DModel(**{**WAN_SIZE, **WAN_SHAPE, **shape}), seed=seed)


def wan_vae(**more: Any) -> Any:
    return lively(diffusers.AutoencoderKLWan(base_dim=3, dim_mult=[1, 1, 1, 1], num_res_blocks=1, **more))


def wan(pipeline: Any = diffusers.WanPipeline, **parts: Any) -> Any:
    own = {"vae": wan_vae(), "transformer": wan_transformer(), "scheduler": diffusers.UniPCMultistepScheduler(**WAN_SCHEDULE)}
    return pipeline(**{"tokenizer": t5_tokenizer(), "text_encoder": umt5(), **own, **parts})


def wan_a14b() -> Any:
    """Two transformers: one for much noise, one for little."""
    return wan(transformer_2=wan_transformer(seed=1), boundary_ratio=0.875)


def eyes() -> dict[str, Any]:
    """CLIP, which sees the picture too."""
    size = {"hidden_size": WIDTH, "intermediate_size": 37, "num_hidden_layers": 2, "num_attention_heads": 4}
    encoder = lively(CLIPVisionModel(CLIPVisionConfig(image_size=32, patch_size=16, **size)))
    return {"image_encoder": encoder, "image_processor": CLIPImageProcessor(size=32, crop_size=32)}


def wan_from_images() -> Any:
    return wan(diffusers.WanImageToVideoPipeline, transformer=wan_transformer(**WAN_IMAGE_SHAPE), **eyes())


def wan_a14b_from_images() -> Any:
    transformers = {name: wan_transformer(in_channels=36, seed=seed) for seed, name in enumerate(("transformer", "transformer_2"))}
    return wan(diffusers.WanImageToVideoPipeline, boundary_ratio=0.9, **transformers)


def wan_between_images() -> Any:
    """FLF2V has a position for each token that CLIP makes of both pictures."""
    return wan(diffusers.WanImageToVideoPipeline, transformer=wan_transformer(**WAN_IMAGE_SHAPE, pos_embed_seq_len=10), **eyes())


def wan_vace() -> Any:
    return wan(diffusers.WanVACEPipeline, transformer=lively(diffusers.WanVACETransformer3DModel(**WAN_SIZE, **WAN_SHAPE, vace_layers=[0])))


def wan_5b() -> Any:
    """Latents of 16 x 16 pixels."""
    statistics = {"latents_mean": [0.1] * 48, "latents_std": [0.9] * 48}
    shape = {"z_dim": 48, "in_channels": 12, "out_channels": 12, "patch_size": 2, "scale_factor_spatial": 16, "is_residual": True}
    return wan(vae=wan_vae(**shape, **statistics), transformer=wan_transformer(in_channels=48, out_channels=48), expand_timesteps=True)


def hunyuan(pipeline: Any = diffusers.HunyuanVideo15Pipeline, task: str = "t2v", **more: Any) -> Any:
    transformer = diffusers.HunyuanVideo15Transformer3DModel(
        in_channels=65,
        out_channels=32,
        num_attention_heads=2,
        attention_head_dim=8,
        num_layers=1,
        num_refiner_layers=1,
        mlp_ratio=2.0,
        text_embed_dim=16,
        text_embed_2_dim=WIDTH,
        image_embed_dim=12,
        rope_axes_dim=(2, 2, 4),
        target_size=32,
        task_type=task,
    )
    return pipeline(
        transformer=lively(transformer),
        vae=lively(diffusers.AutoencoderKLHunyuanVideo15(block_out_channels=(32, 32, 32, 32, 64), layers_per_block=1)),
        scheduler=diffusers.FlowMatchEulerDiscreteScheduler(shift=7.0),
        text_encoder=lively(Qwen2_5_VLTextModel(Qwen2_5_VLTextConfig(**QWEN_VL))),
        text_encoder_2=t5(),
        tokenizer=qwen_tokenizer(),
        tokenizer_2=ByT5Tokenizer(),
        guider=ClassifierFreeGuidance(guidance_scale=6.0),
        **more,
    )


def hunyuan_from_images() -> Any:
    size = {"hidden_size": 12, "intermediate_size": 16, "num_hidden_layers": 1, "num_attention_heads": 2}
    eyes = lively(SiglipVisionModel(SiglipVisionConfig(image_size=32, patch_size=16, **size)))
    parts = {"image_encoder": eyes, "feature_extractor": SiglipImageProcessor(size={"height": 32, "width": 32})}
    return hunyuan(diffusers.HunyuanVideo15ImageToVideoPipeline, "i2v", **parts)


def vae_of_images() -> Any:
    blocks = {"down_block_types": ["DownEncoderBlock2D"] * 4, "up_block_types": ["UpDecoderBlock2D"] * 4, "block_out_channels": [8] * 4}
    scale = {"scaling_factor": 0.3611, "shift_factor": 0.1159}
    return lively(diffusers.AutoencoderKL(latent_channels=16, norm_num_groups=4, **blocks, **scale))


def clip() -> tuple[Any, CLIPTokenizer]:
    """A text encoder and its tokenizer, one token a byte."""
    letters = list(bytes_to_unicode().values())
    names = ["<|startoftext|>", "<|endoftext|>", *letters, *(f"{letter}</w>" for letter in letters)]
    size = {"hidden_size": WIDTH, "intermediate_size": 37, "num_attention_heads": 4, "num_hidden_layers": 2, "projection_dim": WIDTH}
    encoder = CLIPTextModel(CLIPTextConfig(vocab_size=1000, bos_token_id=0, eos_token_id=1, pad_token_id=1, **size))
    return lively(encoder), CLIPTokenizer(vocab={name: number for number, name in enumerate(names)}, merges=[], model_max_length=77)


def qwen_vl() -> Any:
    eyes = {"depth": 2, "hidden_size": 16, "intermediate_size": 16, "num_heads": 2, "out_hidden_size": 16}
    return lively(Qwen2_5_VLForConditionalGeneration(Qwen2_5_VLConfig(text_config=QWEN_VL, vision_config=eyes)))


def qwen_image() -> Any:
    transformer = diffusers.QwenImageTransformer2DModel(
        in_channels=64, num_layers=2, attention_head_dim=16, num_attention_heads=3, joint_attention_dim=16, axes_dims_rope=(8, 4, 4)
    )
    return diffusers.QwenImagePipeline(
        transformer=lively(transformer),
        vae=lively(diffusers.AutoencoderKLQwenImage(base_dim=24, num_res_blocks=1)),
        scheduler=diffusers.FlowMatchEulerDiscreteScheduler(use_dynamic_shifting=True, shift_terminal=0.02),
        text_encoder=qwen_vl(),
        tokenizer=qwen_tokenizer(),
    )


def z_image(*, shift: float = 6.0) -> Any:
    transformer = diffusers.ZImageTransformer2DModel(
        dim=32, n_layers=2, n_refiner_layers=1, n_heads=2, n_kv_heads=2, cap_feat_dim=16, axes_dims=[8, 4, 4], axes_lens=[600, 32, 32]
    )
    with torch.no_grad():  # which are not drawn where there are no weights yet
        transformer.x_pad_token.fill_(1.0)
        transformer.cap_pad_token.fill_(1.0)
    return diffusers.ZImagePipeline(
        transformer=lively(transformer),
        vae=vae_of_images(),
        scheduler=diffusers.FlowMatchEulerDiscreteScheduler(shift=shift),
        text_encoder=lively(Qwen3Model(Qwen3Config(**QWEN))),
        tokenizer=qwen_tokenizer(),
    )


def flux(*, guidance_embeds: bool = True) -> Any:
    heads = {"attention_head_dim": 16, "num_attention_heads": 2, "axes_dims_rope": [4, 4, 8]}
    transformer = diffusers.FluxTransformer2DModel(
        num_layers=1, num_single_layers=1, joint_attention_dim=WIDTH, pooled_projection_dim=WIDTH, guidance_embeds=guidance_embeds, **heads
    )
    encoder, tokenizer = clip()
    return diffusers.FluxPipeline(
        transformer=lively(transformer),
        vae=vae_of_images(),
        scheduler=diffusers.FlowMatchEulerDiscreteScheduler(use_dynamic_shifting=True),
        text_encoder=encoder,
        tokenizer=tokenizer,
        text_encoder_2=t5(),
        tokenizer_2=t5_tokenizer(),
    )


def flux_2(pipeline: Any, encoder: Any, *, guidance_embeds: bool, **more: Any) -> Any:
    """It reads three of the text encoder's layers, the last near the thirtieth."""
    size = {"num_layers": 1, "num_single_layers": 1, "attention_head_dim": 16, "num_attention_heads": 2, "axes_dims_rope": (4,) * 4}
    vae = lively(diffusers.AutoencoderKLFlux2(block_out_channels=(8,) * 4, layers_per_block=1, norm_num_groups=4))
    vae.bn.running_mean.copy_(torch.linspace(-0.5, 0.5, 128))
    return pipeline(
        transformer=lively(diffusers.Flux2Transformer2DModel(joint_attention_dim=48, guidance_embeds=guidance_embeds, **size)),
        vae=vae,
        scheduler=diffusers.FlowMatchEulerDiscreteScheduler(use_dynamic_shifting=True),
        text_encoder=lively(encoder),
        tokenizer=qwen_tokenizer(),
        **more,
    )


def flux_2_dev() -> Any:
    eyes = {"model_type": "pixtral", "hidden_size": 16, "intermediate_size": 16, "num_hidden_layers": 1, "num_attention_heads": 2}
    config = Mistral3Config(text_config=QWEN | {"model_type": "mistral", "num_hidden_layers": 30, "head_dim": 8}, vision_config=eyes)
    return flux_2(diffusers.Flux2Pipeline, Mistral3ForConditionalGeneration(config), guidance_embeds=True)


def klein(*, is_distilled: bool) -> Any:
    encoder = Qwen3ForCausalLM(Qwen3Config(**QWEN | {"num_hidden_layers": 27, "head_dim": 8}))
    return flux_2(diffusers.Flux2KleinPipeline, encoder, guidance_embeds=False, is_distilled=is_distilled)


def ltx_video(*, denoises: bool = True) -> Any:
    """The VAE of later versions takes the last step itself."""
    transformer = diffusers.LTXVideoTransformer3DModel(
        in_channels=8,
        out_channels=8,
        num_attention_heads=4,
        attention_head_dim=8,
        cross_attention_dim=32,
        num_layers=1,
        caption_channels=WIDTH,
    )
    vae = diffusers.AutoencoderKLLTXVideo(
        latent_channels=8,
        block_out_channels=(8,) * 4,
        decoder_block_out_channels=(8,) * 4,
        layers_per_block=(1,) * 5,
        decoder_layers_per_block=(1,) * 5,
        timestep_conditioning=denoises,
    )
    vae.latents_mean.copy_(torch.linspace(-0.5, 0.5, 8))
    return diffusers.LTXPipeline(
        transformer=lively(transformer),
        vae=lively(vae),
        scheduler=diffusers.FlowMatchEulerDiscreteScheduler(),
        text_encoder=t5(),
        tokenizer=t5_tokenizer(),
    )


def skyreels(pipeline: Any = diffusers.SkyReelsV2Pipeline, *, shape: Mapping[str, int] = WAN_SHAPE, **parts: Any) -> Any:
    transformer = lively(diffusers.SkyReelsV2Transformer3DModel(**{**WAN_SIZE, **shape}))
    scheduler = diffusers.UniPCMultistepScheduler(**WAN_SCHEDULE | {"flow_shift": 1.0})
    return wan(pipeline, transformer=transformer, scheduler=scheduler, **parts)


def skyreels_from_images() -> Any:
    return skyreels(diffusers.SkyReelsV2ImageToVideoPipeline, shape=WAN_IMAGE_SHAPE, **eyes())


def cogvideox(pipeline: Any = diffusers.CogVideoXPipeline, channels: int = 4, **more: Any) -> Any:
    transformer = diffusers.CogVideoXTransformer3DModel(
        in_channels=channels,
        out_channels=4,
        num_attention_heads=2,
        attention_head_dim=16,
        time_embed_dim=2,
        text_embed_dim=WIDTH,
        num_layers=1,
        **{"sample_width": 16, "sample_height": 16} | more,
    )
    vae = diffusers.AutoencoderKLCogVideoX(block_out_channels=(8,) * 4, latent_channels=4, layers_per_block=1, norm_num_groups=2)
    return pipeline(
        transformer=lively(transformer),
        vae=lively(vae),
        scheduler=diffusers.CogVideoXDPMScheduler(),
        text_encoder=t5(),
        tokenizer=t5_tokenizer(),
    )


def cogvideox_1_5() -> Any:
    """Two latent frames are a token, so some are added and dropped again."""
    return cogvideox(patch_size_t=2, use_rotary_positional_embeddings=True, patch_bias=False, sample_width=170, sample_height=96)


def mochi() -> Any:
    size = {"num_attention_heads": 2, "attention_head_dim": 8, "num_layers": 2, "pooled_projection_dim": 16, "time_embed_dim": 4}
    widths = {"encoder_block_out_channels": (32,) * 4, "decoder_block_out_channels": (32,) * 4}
    return diffusers.MochiPipeline(
        transformer=lively(diffusers.MochiTransformer3DModel(text_embed_dim=WIDTH, **size)),
        vae=lively(diffusers.AutoencoderKLMochi(layers_per_block=(1,) * 5, **widths)),
        scheduler=diffusers.FlowMatchEulerDiscreteScheduler(invert_sigmas=True),
        text_encoder=t5(),
        tokenizer=t5_tokenizer(),
    )


def kandinsky(pipeline: Any = diffusers.Kandinsky5T2VPipeline) -> Any:
    shape = {"in_visual_dim": 4, "out_visual_dim": 4, "in_text_dim": 16, "in_text_dim2": WIDTH, "visual_cond": True}
    size = {"time_dim": 16, "model_dim": 32, "ff_dim": 32, "num_text_blocks": 1, "num_visual_blocks": 2, "axes_dims": (4, 4, 8)}
    vae = diffusers.AutoencoderKLHunyuanVideo(latent_channels=4, block_out_channels=(8,) * 4, layers_per_block=1, norm_num_groups=4)
    encoder, tokenizer = clip()
    return pipeline(
        transformer=lively(diffusers.Kandinsky5Transformer3DModel(**shape, **size)),
        vae=lively(vae),
        text_encoder=qwen_vl(),
        tokenizer=qwen_tokenizer(),
        text_encoder_2=encoder,
        tokenizer_2=tokenizer,
        scheduler=diffusers.FlowMatchEulerDiscreteScheduler(shift=5.0),
    )


MODELS: dict[str, Callable[[], Any]] = {
    "wan-2.1": wan,
    "wan-2.1-i2v": wan_from_images,
    "wan-2.2-a14b": wan_a14b,
    "wan-2.2-a14b-i2v": wan_a14b_from_images,
    "wan-2.2-5b": wan_5b,
    "hunyuan-video-1.5": hunyuan,
    "hunyuan-video-1.5-i2v": hunyuan_from_images,
    "qwen-image": qwen_image,
    "z-image": z_image,
    "flux-dev": flux,
    "flux-schnell": lambda: flux(guidance_embeds=False),
    "flux-2-dev": flux_2_dev,
    "flux-2-klein": lambda: klein(is_distilled=True),
    "flux-2-klein-base": lambda: klein(is_distilled=False),
    "ltx-video-0.9.0": lambda: ltx_video(denoises=False),
    "ltx-video-0.9.1": ltx_video,
    "skyreels-v2": skyreels,
    "skyreels-v2-i2v": skyreels_from_images,
    "cogvideox": cogvideox,
    "cogvideox-i2v": lambda: cogvideox(diffusers.CogVideoXImageToVideoPipeline, channels=8),
    "cogvideox-1.5": cogvideox_1_5,
    "mochi": mochi,
    "kandinsky-5": kandinsky,
    "kandinsky-5-i2v": lambda: kandinsky(diffusers.Kandinsky5I2VPipeline),
}
# These take other arguments than diffusers' pipelines above, or are the same networks with other settings.
VARIANTS: dict[str, Callable[[], Any]] = {
    "wan-flf2v": wan_between_images,
    "wan-vace": wan_vace,
    "wan-dmd": wan,
    "z-image-turbo": lambda: z_image(shift=3.0),
}


def write_model(name: str, folder: Path) -> Path:
    """Write a model's folder; the same name always gives the same weights."""
    if (sparse := SPARSE.get(name)) is not None:
        sparse.write_weights(write_model(sparse.dense, folder))
        sparse.write_configs(folder)
        return folder
    with torch.random.fork_rng(devices=[]):
        torch.manual_seed(0)
        (MODELS | VARIANTS)[name]().save_pretrained(folder)
    if name == "wan-dmd":
        (index := folder / "model_index.json").write_text(index.read_text().replace("WanPipeline", "WanDMDPipeline"))
    if "t5" in (text := (folder / "text_encoder/config.json").read_text()):
        # As published, though the weights have one table of embeddings only.
        (folder / "text_encoder/config.json").write_text(text.replace('"tie_word_embeddings": true', '"tie_word_embeddings": false'))
    return folder
