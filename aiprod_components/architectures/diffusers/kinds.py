"""List the supported diffusers models in the table `KINDS`, with the facts that their configs do not state.

To add a model that resembles a supported one, add a row to `KINDS`. For the tests, also add the model to
`tiny_diffusers.py` and `true_sizes.py` in `testbed/models`.
"""

from collections.abc import Mapping
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import Any, Literal

from aiprod_components.architectures.diffusers.sparsity import SLA, VSA, SparseConfig
from aiprod_components.architectures.hf.folder import Config, config_of, read_json
from aiprod_components.values import LatentGrid

Values = Mapping[str, Any]
# How a model does guidance. "prompts": a second pass with the negative prompt. "empty": a second pass with an empty
# prompt. "embedded": the network takes the guidance scale as an input. "none": no guidance.
GuidanceMode = Literal["prompts", "empty", "embedded", "none"]
NOT_NULL = "set"  # as a value in `ModelKind.config_values`, matches anything but null
MAX_480P_PIXELS = 640 * 960  # a frame with more pixels than this counts as 720p


@dataclass(frozen=True)
class Pipeline:
    """A diffusers pipeline class, its LoRA loader class (None if it has none), and the default arguments of its `__call__`.

    These facts are copied here, because importing diffusers takes seconds and loads torch. A test compares them with
    the real class.
    """

    name: str
    lora_loader: str | None
    call_defaults: Values
    # The max number of tokens that the pipeline's chat template puts before the prompt. They count towards `max_sequence_length`.
    template_tokens: int = 0


@dataclass(frozen=True)
class ModelKind:
    """One supported model: the facts that neither its configs nor its pipeline's signature state."""

    pipeline: Pipeline
    title: str
    licence: str  # used if the model's folder names no licence
    grid: LatentGrid  # how many frames and pixels one transformer token covers
    max_pixels: int  # per frame, from the largest size that the model is published for
    # The size of the weights in FP8, as a fraction of their size in BF16: (text encoders, transformers).
    # It can exceed 0.5, because some layers are not quantized.
    float8_fractions: tuple[float, float]
    max_frames: int = 1  # in one pass; a longer video is made in chunks
    given_latents: int = 1  # how many latent frames a chunk takes from the previous one, if the model takes a first frame
    min_frames: int = 1
    min_steps: int = 1
    frame_rate: float = 24.0  # the frame rate of the videos that the model was trained on
    defaults_source: str = "the defaults of its pipeline in diffusers"  # says in words where the model's default settings come from
    call_overrides: Values = field(default_factory=dict[str, Any])  # overrides of the pipeline's default arguments
    request_defaults: Values = field(default_factory=dict[str, Any])  # defaults of request fields that are not arguments of the pipeline
    # Three flow shifts: (published for 480p, published for 720p, written by diffusers' conversion script).
    # If the folder's scheduler config has the script's value, the published shift for the video's size is used instead.
    # Any other value in the config is kept.
    flow_shifts: tuple[float, float, float] | None = None
    # Config values that distinguish this row from others of its class: keys of model_index.json, or PART.KEY for a part's config.
    config_values: Values = field(default_factory=dict[str, Any])
    has_float32_vae: bool = False  # whether the VAE computes in float32 whatever the precision
    image_pipeline: Pipeline | None = None  # the image-to-video pipeline; the folder's own class if the model needs an image
    accepted_fields: tuple[str, ...] = ()  # which of `RARE_FIELDS` it accepts
    required_fields: tuple[str, ...] = ()  # request fields that it requires
    class_name: str | None = None  # in model_index.json, where that is not the pipeline's
    prompt_pipeline: Pipeline | None = None  # encodes prompts, where the folder's own class needs an image or more packages for it
    guidance: GuidanceMode = "prompts"
    scale_argument: str = "guidance_scale"  # the argument for the scale of guidance
    unguided_scale: float = 1.0  # the value of that argument which turns guidance off
    tokenizer: str = "tokenizer"  # the part that reads the longest prompts
    is_flow: bool = True  # whether its noise levels fall from 1 to 0, as in flow matching
    latent_layout: str = "b c t h w"  # the order of dimensions in the denoising loop, where latents are neither images nor tokens
    sparse: SparseConfig | None = None  # the attention that it is published with; a config's `sla_topk` replaces the sparsity

    def fits(self, folder: Path, index: Config) -> bool:
        """Return whether this row describes a folder with this model_index.json."""
        found = ((_value_in(folder, index, key), value) for key, value in self.config_values.items())
        is_own = index.get("_class_name") == (self.class_name or self.pipeline.name)
        return is_own and all(held is not None if value == NOT_NULL else held == value for held, value in found)

    def shift_at(self, pixels: float, *, own: float | None) -> float | None:
        """Return the published shift for frames of this size, or None where the folder's `own` counts."""
        return self.flow_shifts[pixels > MAX_480P_PIXELS] if self.flow_shifts is not None and own == self.flow_shifts[2] else None

    @property
    def call_defaults(self) -> Values:
        """The pipeline's default arguments, with this model's overrides."""
        return {**self.pipeline.call_defaults, **self.call_overrides}


def _call(steps: int, *, tokens: int = 512, **more: float) -> Values:
    return {"num_inference_steps": steps, "max_sequence_length": tokens, **more}


WAN = Pipeline("WanPipeline", "WanLoraLoaderMixin", _call(50, guidance_scale=5.0, height=480, width=832, num_frames=81))
WAN_IMAGE = replace(WAN, name="WanImageToVideoPipeline")
WAN_VACE = replace(WAN, name="WanVACEPipeline")
HUNYUAN = Pipeline("HunyuanVideo15Pipeline", None, {"num_inference_steps": 50, "num_frames": 121})  # its folder's guider has the scale
HUNYUAN_IMAGE = replace(HUNYUAN, name="HunyuanVideo15ImageToVideoPipeline")
SKYREELS = Pipeline("SkyReelsV2Pipeline", "SkyReelsV2LoraLoaderMixin", _call(50, guidance_scale=6.0, height=544, width=960, num_frames=97))
SKYREELS_IMAGE = replace(SKYREELS, name="SkyReelsV2ImageToVideoPipeline", call_defaults={**SKYREELS.call_defaults, "guidance_scale": 5.0})
COGVIDEOX = Pipeline("CogVideoXPipeline", "CogVideoXLoraLoaderMixin", _call(50, tokens=226, guidance_scale=6))
COGVIDEOX_IMAGE = replace(COGVIDEOX, name="CogVideoXImageToVideoPipeline")
KANDINSKY = Pipeline(
    "Kandinsky5T2VPipeline", "KandinskyLoraLoaderMixin", _call(50, guidance_scale=5.0, height=512, width=768, num_frames=121)
)
KANDINSKY_IMAGE = replace(KANDINSKY, name="Kandinsky5I2VPipeline")
LTX = Pipeline("LTXPipeline", "LTXVideoLoraLoaderMixin", _call(50, tokens=128, guidance_scale=3, height=512, width=704, num_frames=161))
ZIMAGE = Pipeline("ZImagePipeline", "ZImageLoraLoaderMixin", _call(50, guidance_scale=5.0), template_tokens=3)
FLUX = Pipeline("FluxPipeline", "FluxLoraLoaderMixin", _call(28, guidance_scale=3.5))
FLUX_2 = Pipeline("Flux2Pipeline", "Flux2LoraLoaderMixin", _call(50, guidance_scale=4.0), template_tokens=40)  # with a system message
KLEIN = replace(FLUX_2, name="Flux2KleinPipeline", template_tokens=3)

# The negative prompts of Wan's own configs, and of the examples in diffusers: the models were tuned with these very words.
WAN_NEGATIVE = (
    "色调艳丽，过曝，静态，细节模糊不清，字幕，风格，作品，画作，画面，静止，整体发灰，最差质量，低质量，JPEG压缩残留，"
    "丑陋的，残缺的，多余的手指，画得不好的手部，画得不好的脸部，畸形的，毁容的，形态畸形的肢体，手指融合，"
    "静止不动的画面，杂乱的背景，三条腿，背景人很多，倒着走"
)
KANDINSKY_NEGATIVE = (
    "Static, 2D cartoon, cartoon, 2d animation, paintings, images, worst quality, low quality, ugly, deformed, walking backwards"
)
LTX_NEGATIVE = "worst quality, inconsistent motion, blurry, jittery, distorted"
EXAMPLE = "the example of its pipeline in diffusers"
WAN_CONFIGS = "wan/configs of Wan-Video/Wan2.2"
EDITING = ("last_frame", "reference_images", "reference_video", "mask", "mask_video", "show_masked")
PARTIAL_GUIDANCE = ("guidance_interval", "guidance_reuse_after")
WAN_FIELDS = ("sampler", *PARTIAL_GUIDANCE)
RARE_FIELDS = (*WAN_FIELDS, *EDITING)

STILL = LatentGrid(time=1, space=16, channels=64)  # the grid of image models
TWO_MEGAPIXELS = 2 * 1024 * 1024
APACHE = "Apache-2.0"
TENCENT = "Tencent Hunyuan Community License, which excludes the EU, the United Kingdom and South Korea"
SKYWORK = "Skywork Community License"
COGVIDEOX_LICENCE = "CogVideoX License; CogVideoX-2b: Apache-2.0"

WAN_21 = ModelKind(
    WAN,
    "Wan 2.1",
    APACHE,
    grid=LatentGrid(time=4, space=16, channels=64),
    frame_rate=16.0,
    max_pixels=1280 * 720,
    float8_fractions=(0.68, 0.51),
    max_frames=81,
    defaults_source=EXAMPLE,
    request_defaults={"negative_prompt": WAN_NEGATIVE},
    flow_shifts=(3.0, 5.0, 3.0),
    accepted_fields=WAN_FIELDS,
    has_float32_vae=True,
)
WAN_5B = replace(
    WAN_21,
    title="Wan 2.2 5B",
    grid=LatentGrid(time=4, space=32, channels=192),
    frame_rate=24.0,
    max_pixels=1280 * 704,
    max_frames=121,
    defaults_source=WAN_CONFIGS,
    call_overrides={"height": 704, "width": 1280, "num_frames": 121},
    flow_shifts=(5.0, 5.0, 3.0),
    config_values={"expand_timesteps": True},
    image_pipeline=WAN_IMAGE,
)
# Distilled with DMD: three steps without guidance, each of which begins with fresh noise.
FAST_WAN: Values = {
    "class_name": "WanDMDPipeline",
    "defaults_source": "fastvideo/configs/pipelines/wan.py of hao-ai-lab/FastVideo",
    "request_defaults": {"num_inference_steps": 3, "guidance_scale": 1.0, "sampler": "lcm", "sigmas": (1.0, 0.757, 0.522, 0.0)},
}
FAST_WAN_21 = replace(WAN_21, title="FastWan 2.1", flow_shifts=(8.0, 8.0, 3.0), sparse=SparseConfig(VSA, 0.8), **FAST_WAN)
# Distilled with rCM, and laid out as SGLang serves it. The levels are tan / (1 + tan) of the authors' angles 1.5, 1.4 and 1.
# The first level's tan is their `sigma_max`: 80, and 200 for Wan 2.2.
TURBO_STEPS: Values = {"num_inference_steps": 4, "guidance_scale": 1.0, "sampler": "lcm"}
TURBO_LEVELS = (0.93378, 0.8529, 0.60898, 0.0)
TURBO_WAN: Values = {
    "defaults_source": "turbodiffusion/inference of thu-ml/TurboDiffusion",
    "flow_shifts": (8.0, 8.0, 3.0),
    "config_values": {"transformer.sla_topk": NOT_NULL},
    "sparse": SparseConfig(SLA, 0.9),
}
STILL_2: Values = {
    "grid": LatentGrid(time=1, space=16, channels=128),
    "max_pixels": 2 * TWO_MEGAPIXELS,
    "call_overrides": {"height": 1024, "width": 1024},
}
KLEIN_BASE = ModelKind(
    KLEIN, "FLUX.2 klein base", "4B: Apache-2.0; 9B: FLUX Non-Commercial License", float8_fractions=(0.55, 0.5), guidance="empty", **STILL_2
)

FROM_TEXT: tuple[ModelKind, ...] = (
    WAN_5B,
    replace(
        WAN_21,
        title="Wan 2.2 A14B",
        defaults_source=WAN_CONFIGS,
        call_overrides={"num_inference_steps": 40, "guidance_scale": 4.0},
        request_defaults={**WAN_21.request_defaults, "guidance_scale_2": 3.0},
        flow_shifts=(12.0, 12.0, 3.0),
        config_values={"boundary_ratio": NOT_NULL},
    ),
    WAN_21,
    replace(WAN_5B, title="FastWan 2.2 5B", **FAST_WAN),
    replace(FAST_WAN_21, title="TurboWan 2.1", request_defaults={**TURBO_STEPS, "sigmas": (0.98765, *TURBO_LEVELS)}, **TURBO_WAN),
    replace(FAST_WAN_21, sparse=SparseConfig(VSA, 0.9), config_values={"transformer.num_layers": 40}),  # 14B
    FAST_WAN_21,
    replace(
        WAN_21,
        pipeline=WAN_VACE,
        title="Wan VACE",
        call_overrides={"num_inference_steps": 30},
        image_pipeline=WAN_VACE,
        given_latents=3,
        accepted_fields=RARE_FIELDS,
        prompt_pipeline=WAN,
    ),
    ModelKind(FLUX_2, "FLUX.2 dev", "FLUX Non-Commercial License", float8_fractions=(0.53, 0.5), guidance="embedded", **STILL_2),
    replace(
        KLEIN_BASE,
        title="FLUX.2 klein",
        defaults_source="its model card",
        request_defaults={"num_inference_steps": 4, "guidance_scale": 1.0},
        config_values={"is_distilled": True},
        guidance="none",
    ),
    KLEIN_BASE,
    ModelKind(
        HUNYUAN,
        "HunyuanVideo 1.5, 480p",
        TENCENT,
        grid=LatentGrid(time=4, space=16, channels=32),
        frame_rate=24.0,
        max_pixels=848 * 480,
        float8_fractions=(0.54, 0.67),
        max_frames=121,
        call_overrides={"height": 480, "width": 848, "max_sequence_length": 1000},
        config_values={"transformer.target_size": 640},
    ),
    ModelKind(
        HUNYUAN,
        "HunyuanVideo 1.5, 720p",
        TENCENT,
        grid=LatentGrid(time=4, space=16, channels=32),
        frame_rate=24.0,
        max_pixels=1280 * 720,
        float8_fractions=(0.54, 0.67),
        max_frames=121,
        call_overrides={"height": 720, "width": 1280, "max_sequence_length": 1000},
    ),
    ModelKind(
        Pipeline("QwenImagePipeline", "QwenImageLoraLoaderMixin", _call(50, true_cfg_scale=4.0)),
        "Qwen-Image",
        APACHE,
        grid=STILL,
        max_pixels=1328 * 1328,
        float8_fractions=(0.57, 0.5),
        call_overrides={"height": 1328, "width": 1328},
        scale_argument="true_cfg_scale",
    ),
    ModelKind(
        ZIMAGE,
        "Z-Image Turbo",
        APACHE,
        grid=STILL,
        max_pixels=TWO_MEGAPIXELS,
        float8_fractions=(0.55, 0.5),
        call_overrides={"height": 1024, "width": 1024, "num_inference_steps": 8, "guidance_scale": 0.0},
        defaults_source=EXAMPLE,
        config_values={"scheduler.shift": 3.0},
        unguided_scale=0.0,
    ),
    ModelKind(
        ZIMAGE,
        "Z-Image",
        APACHE,
        grid=STILL,
        max_pixels=TWO_MEGAPIXELS,
        float8_fractions=(0.55, 0.5),
        call_overrides={"height": 1024, "width": 1024},
        unguided_scale=0.0,
    ),
    ModelKind(
        FLUX,
        "FLUX.1 schnell",
        APACHE,
        grid=STILL,
        max_pixels=TWO_MEGAPIXELS,
        float8_fractions=(0.62, 0.64),
        call_overrides={"height": 1024, "width": 1024, "num_inference_steps": 4, "guidance_scale": 1.0},
        defaults_source=EXAMPLE,
        config_values={"transformer.guidance_embeds": False},
        tokenizer="tokenizer_2",
        guidance="none",
    ),
    ModelKind(
        FLUX,
        "FLUX.1 dev",
        "FLUX.1 [dev] Non-Commercial License",
        grid=STILL,
        max_pixels=TWO_MEGAPIXELS,
        float8_fractions=(0.62, 0.64),
        call_overrides={"height": 1024, "width": 1024},
        tokenizer="tokenizer_2",
        guidance="embedded",
    ),
    ModelKind(
        LTX,
        "LTX-Video 0.9",
        "LTX-Video Open Weights License",
        grid=LatentGrid(time=8, space=32, channels=128),
        frame_rate=25.0,
        max_pixels=1280 * 704,
        float8_fractions=(0.62, 0.5),
        max_frames=257,
        call_overrides={"decode_timestep": 0.05, "decode_noise_scale": 0.025},  # of VAEs that denoise a little themselves
        defaults_source=EXAMPLE,
        request_defaults={"negative_prompt": LTX_NEGATIVE},
        image_pipeline=replace(LTX, name="LTXImageToVideoPipeline"),
    ),
    ModelKind(
        SKYREELS,
        "SkyReels V2",
        SKYWORK,
        grid=LatentGrid(time=4, space=16, channels=64),
        max_pixels=1280 * 720,
        float8_fractions=(0.68, 0.51),
        max_frames=121,
        defaults_source=EXAMPLE,
        flow_shifts=(8.0, 8.0, 1.0),
        accepted_fields=WAN_FIELDS,
        has_float32_vae=True,
        prompt_pipeline=WAN,
    ),
    ModelKind(
        COGVIDEOX,
        "CogVideoX 1.5",
        COGVIDEOX_LICENCE,
        grid=LatentGrid(time=4, space=16, channels=64),
        frame_rate=16.0,
        max_pixels=1360 * 768,
        float8_fractions=(0.62, 0.57),
        max_frames=161,
        call_overrides={"height": 768, "width": 1360, "num_frames": 81},
        config_values={"transformer.patch_size_t": 2},
        is_flow=False,
        latent_layout="b t c h w",
    ),
    ModelKind(
        COGVIDEOX,
        "CogVideoX",
        COGVIDEOX_LICENCE,
        grid=LatentGrid(time=4, space=16, channels=64),
        frame_rate=8.0,
        max_pixels=720 * 480,
        float8_fractions=(0.62, 0.57),
        max_frames=49,
        call_overrides={"height": 480, "width": 720, "num_frames": 49},
        is_flow=False,
        latent_layout="b t c h w",
    ),
    ModelKind(
        Pipeline("MochiPipeline", "Mochi1LoraLoaderMixin", _call(64, tokens=256, guidance_scale=4.5)),
        "Mochi 1",
        APACHE,
        grid=LatentGrid(time=6, space=16, channels=48),
        frame_rate=30.0,
        max_pixels=848 * 480,
        float8_fractions=(0.62, 0.64),
        max_frames=163,
        min_steps=2,  # its schedule has two parts
        call_overrides={"height": 480, "width": 848, "num_frames": 85},
    ),
    # Others of the family have sparse attention, which needs a compiled transformer.
    ModelKind(
        KANDINSKY,
        "Kandinsky 5 Lite",
        "MIT",
        grid=LatentGrid(time=4, space=16, channels=64),
        max_pixels=768 * 512,
        float8_fractions=(0.57, 0.71),
        max_frames=121,
        defaults_source=EXAMPLE,
        request_defaults={"negative_prompt": KANDINSKY_NEGATIVE},
        config_values={"transformer.attention_type": "regular"},
        latent_layout="b t h w c",
    ),
)


def _from_images(title: str, pipeline: Pipeline, **other: Any) -> ModelKind:
    """Return the row of a model that is also published for image-to-video alone, with the fields that differ."""
    kind = next(kind for kind in FROM_TEXT if kind.title == title)
    own: Values = {"pipeline": pipeline, "title": f"{title}, image-to-video", "image_pipeline": pipeline, "required_fields": ("image",)}
    return replace(kind, **{**own, **other})


TO_LAST: Values = {"prompt_pipeline": WAN, "accepted_fields": (*WAN_FIELDS, "last_frame")}
# The first row that fits a folder describes it.
KINDS = (
    *FROM_TEXT,
    _from_images(
        "Wan 2.2 A14B",
        WAN_IMAGE,
        call_overrides={"num_inference_steps": 40, "guidance_scale": 3.5},
        request_defaults=WAN_21.request_defaults,
        flow_shifts=(5.0, 5.0, 3.0),
        **TO_LAST,
    ),
    replace(
        _from_images("Wan 2.2 A14B", WAN_IMAGE, **TO_LAST),
        title="TurboWan 2.2 A14B, image-to-video",
        class_name="WanImageToVideoDmdPipeline",
        call_overrides={"height": 720, "width": 1280},
        request_defaults={**TURBO_STEPS, "sigmas": (0.99502, *TURBO_LEVELS)},
        **TURBO_WAN,
    ),
    replace(
        _from_images("Wan 2.1", WAN_IMAGE, **TO_LAST),
        title="Wan 2.1 FLF2V",
        defaults_source="generate.py of Wan-Video/Wan2.1",
        call_overrides={"height": 720, "width": 1280},
        flow_shifts=(16.0, 16.0, 3.0),
        config_values={"transformer.pos_embed_seq_len": NOT_NULL},
        required_fields=("image", "last_frame"),
        min_frames=5,
    ),
    _from_images("Wan 2.1", WAN_IMAGE, **TO_LAST),
    _from_images("HunyuanVideo 1.5, 480p", HUNYUAN_IMAGE, prompt_pipeline=HUNYUAN),
    _from_images("HunyuanVideo 1.5, 720p", HUNYUAN_IMAGE, prompt_pipeline=HUNYUAN),
    _from_images("SkyReels V2", SKYREELS_IMAGE, flow_shifts=(5.0, 5.0, 1.0)),
    _from_images("CogVideoX 1.5", COGVIDEOX_IMAGE),
    _from_images(
        "CogVideoX",
        COGVIDEOX_IMAGE,
        defaults_source=EXAMPLE,
        call_overrides={"height": 480, "width": 720, "num_frames": 49, "use_dynamic_cfg": True},
        float8_fractions=(0.62, 0.58),
    ),
    _from_images("Kandinsky 5 Lite", KANDINSKY_IMAGE, min_frames=17),  # its first four latent frames get the contrast of the next
)


def find_kind(folder: Path, index: Config) -> ModelKind | None:
    """Return the row that describes a folder with this model_index.json (None: it takes the generic path)."""
    return next((kind for kind in KINDS if kind.fits(folder, index)), None)


def _value_in(folder: Path, index: Config, key: str) -> Any:
    part, _, name = key.rpartition(".")
    return (read_json(config_of(folder / part)) if part else index).get(name)
