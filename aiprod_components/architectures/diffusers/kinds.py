"""What to know about each pipeline of diffusers that is served, beyond its configs.

A new model of a known kind is a row of `FROM_TEXT`, and a case in `models.py` and `true_sizes.py` of `tests/diffusers`.
"""

from collections.abc import Mapping
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import Any, Literal

from aiprod_components.architectures.hf.folder import Config, config_of, read_json
from aiprod_components.values import LatentGrid

Values = Mapping[str, Any]
# How a model follows the prompt more closely: by another pass with the negative prompt, by a scale that its network reads, or not at all.
Guiding = Literal["prompts", "embedded", "none"]
NOTHING: Values = {}


@dataclass(frozen=True)
class Pipeline:
    """A pipeline class of diffusers, the class that reads its LoRAs (None: it takes none), and the defaults of its call.

    They stand here since importing diffusers takes seconds and loads torch. A test compares them with the class.
    """

    name: str
    lora_loader: str | None
    call: Values


@dataclass(frozen=True)
class Kind:
    """What neither a config nor a signature says of the folders of a pipeline class."""

    pipeline: Pipeline
    title: str
    licence: str  # where the folder says none
    grid: LatentGrid  # frames and pixels of a token of the transformer
    most_pixels: int  # of a frame, by the largest size that the model is published for
    in_float8: tuple[float, float]  # the share of their bytes in bfloat16 that text encoders and transformers keep: some layers stay wide
    most_frames: int = 1
    least_frames: int = 1
    frame_rate: float = 24.0  # of the training videos
    defaults: Values = field(default_factory=dict[str, Any])  # instead of the call's
    # Values that tell this row from others of the class: in model_index.json, or as PART.KEY in the config of a part.
    where: Values = field(default_factory=dict[str, Any])
    wide_vae: bool = False  # whether the VAE computes in float32 whatever the precision
    with_picture: Pipeline | None = None  # makes a video from a picture; the folder's own class where it cannot do without one
    text: Pipeline | None = None  # encodes prompts, where the folder's own class needs a picture or more packages for it
    guidance: Guiding = "prompts"
    scale: str = "guidance_scale"  # the argument for the scale of guidance
    latents: str = "b c t h w"  # the order of dimensions in the denoising loop, where latents are neither pictures nor tokens

    def fits(self, folder: Path, index: Config) -> bool:
        """Return whether this row describes a folder with this model_index.json."""
        return index.get("_class_name") == self.pipeline.name and all(
            _value_in(folder, index, key) == value for key, value in self.where.items()
        )

    @property
    def call(self) -> Values:
        """The defaults of requests."""
        return {**self.pipeline.call, **self.defaults}


def _call(steps: int, **more: float) -> Values:
    return {"num_inference_steps": steps, **more}


WAN = Pipeline("WanPipeline", "WanLoraLoaderMixin", _call(50, guidance_scale=5.0, height=480, width=832, num_frames=81))
WAN_PICTURE = replace(WAN, name="WanImageToVideoPipeline")
HUNYUAN = Pipeline("HunyuanVideo15Pipeline", None, _call(50, num_frames=121))  # its folder's guider has the scale
HUNYUAN_PICTURE = replace(HUNYUAN, name="HunyuanVideo15ImageToVideoPipeline")
SKYREELS = Pipeline("SkyReelsV2Pipeline", "SkyReelsV2LoraLoaderMixin", _call(50, guidance_scale=6.0, height=544, width=960, num_frames=97))
SKYREELS_PICTURE = replace(SKYREELS, name="SkyReelsV2ImageToVideoPipeline", call={**SKYREELS.call, "guidance_scale": 5.0})
COGVIDEOX = Pipeline("CogVideoXPipeline", "CogVideoXLoraLoaderMixin", _call(50, guidance_scale=6))
COGVIDEOX_PICTURE = replace(COGVIDEOX, name="CogVideoXImageToVideoPipeline")
KANDINSKY = Pipeline(
    "Kandinsky5T2VPipeline", "KandinskyLoraLoaderMixin", _call(50, guidance_scale=5.0, height=512, width=768, num_frames=121)
)
KANDINSKY_PICTURE = replace(KANDINSKY, name="Kandinsky5I2VPipeline")
LTX = Pipeline("LTXPipeline", "LTXVideoLoraLoaderMixin", _call(50, guidance_scale=3, height=512, width=704, num_frames=161))
ZIMAGE = Pipeline("ZImagePipeline", "ZImageLoraLoaderMixin", _call(50, guidance_scale=5.0))
FLUX = Pipeline("FluxPipeline", "FluxLoraLoaderMixin", _call(28, guidance_scale=3.5))

STILL = LatentGrid(time=1, space=16, channels=64)  # of models that make pictures
TWO_MEGAPIXELS = 2 * 1024 * 1024
APACHE = "Apache-2.0"
TENCENT = "Tencent Hunyuan Community License, which excludes the EU, the United Kingdom and South Korea"
SKYWORK, COGVIDEOX_LICENCE = "Skywork Community License", "CogVideoX License; CogVideoX-2b: Apache-2.0"

FROM_TEXT: tuple[Kind, ...] = (
    Kind(
        WAN,
        "Wan 2.2 5B",
        APACHE,
        grid=LatentGrid(time=4, space=32, channels=192),
        frame_rate=24.0,
        most_pixels=1280 * 704,
        in_float8=(0.68, 0.51),
        most_frames=121,
        defaults={"height": 704, "width": 1280, "num_frames": 121},
        where={"expand_timesteps": True},
        wide_vae=True,
        with_picture=WAN_PICTURE,
    ),
    Kind(
        WAN,
        "Wan 2.2 A14B",
        APACHE,
        grid=LatentGrid(time=4, space=16, channels=64),
        frame_rate=16.0,
        most_pixels=1280 * 720,
        in_float8=(0.68, 0.51),
        most_frames=81,
        defaults={"num_inference_steps": 40, "guidance_scale": 4.0},
        where={"boundary_ratio": 0.875},
        wide_vae=True,
    ),
    Kind(
        WAN,
        "Wan 2.1",
        APACHE,
        grid=LatentGrid(time=4, space=16, channels=64),
        frame_rate=16.0,
        most_pixels=1280 * 720,
        in_float8=(0.68, 0.51),
        most_frames=81,
        wide_vae=True,
    ),
    Kind(
        HUNYUAN,
        "HunyuanVideo 1.5, 480p",
        TENCENT,
        grid=LatentGrid(time=4, space=16, channels=32),
        frame_rate=24.0,
        most_pixels=848 * 480,
        in_float8=(0.54, 0.67),
        most_frames=121,
        defaults={"height": 480, "width": 848},
        where={"transformer.target_size": 640},
    ),
    Kind(
        HUNYUAN,
        "HunyuanVideo 1.5, 720p",
        TENCENT,
        grid=LatentGrid(time=4, space=16, channels=32),
        frame_rate=24.0,
        most_pixels=1280 * 720,
        in_float8=(0.54, 0.67),
        most_frames=121,
        defaults={"height": 720, "width": 1280},
    ),
    Kind(
        Pipeline("QwenImagePipeline", "QwenImageLoraLoaderMixin", _call(50, true_cfg_scale=4.0)),
        "Qwen-Image",
        APACHE,
        grid=STILL,
        most_pixels=1328 * 1328,
        in_float8=(0.57, 0.5),
        defaults={"height": 1328, "width": 1328},
        scale="true_cfg_scale",
    ),
    Kind(
        ZIMAGE,
        "Z-Image Turbo",
        APACHE,
        grid=STILL,
        most_pixels=TWO_MEGAPIXELS,
        in_float8=(0.55, 0.5),
        defaults={"height": 1024, "width": 1024, "num_inference_steps": 8, "guidance_scale": 1.0},
        where={"scheduler.shift": 3.0},
    ),
    Kind(
        ZIMAGE, "Z-Image", APACHE, grid=STILL, most_pixels=TWO_MEGAPIXELS, in_float8=(0.55, 0.5), defaults={"height": 1024, "width": 1024}
    ),
    Kind(
        FLUX,
        "FLUX.1 schnell",
        APACHE,
        grid=STILL,
        most_pixels=TWO_MEGAPIXELS,
        in_float8=(0.62, 0.64),
        defaults={"height": 1024, "width": 1024, "num_inference_steps": 4, "guidance_scale": 1.0},
        where={"transformer.guidance_embeds": False},
        guidance="none",
    ),
    Kind(
        FLUX,
        "FLUX.1 dev",
        "FLUX.1 [dev] Non-Commercial License",
        grid=STILL,
        most_pixels=TWO_MEGAPIXELS,
        in_float8=(0.62, 0.64),
        defaults={"height": 1024, "width": 1024},
        guidance="embedded",
    ),
    Kind(
        LTX,
        "LTX-Video 0.9",
        "LTX-Video Open Weights License",
        grid=LatentGrid(time=8, space=32, channels=128),
        frame_rate=25.0,
        most_pixels=1280 * 704,
        in_float8=(0.62, 0.5),
        most_frames=257,
        defaults={"decode_timestep": 0.05, "decode_noise_scale": 0.025},  # of VAEs that denoise a little themselves
        with_picture=replace(LTX, name="LTXImageToVideoPipeline"),
    ),
    Kind(
        SKYREELS,
        "SkyReels V2",
        SKYWORK,
        grid=LatentGrid(time=4, space=16, channels=64),
        most_pixels=1280 * 720,
        in_float8=(0.68, 0.51),
        most_frames=121,
        wide_vae=True,
        text=WAN,
    ),
    Kind(
        COGVIDEOX,
        "CogVideoX 1.5",
        COGVIDEOX_LICENCE,
        grid=LatentGrid(time=4, space=16, channels=64),
        frame_rate=16.0,
        most_pixels=1360 * 768,
        in_float8=(0.62, 0.57),
        most_frames=161,
        defaults={"height": 768, "width": 1360, "num_frames": 81},
        where={"transformer.patch_size_t": 2},
        latents="b t c h w",
    ),
    Kind(
        COGVIDEOX,
        "CogVideoX",
        COGVIDEOX_LICENCE,
        grid=LatentGrid(time=4, space=16, channels=64),
        frame_rate=8.0,
        most_pixels=720 * 480,
        in_float8=(0.62, 0.57),
        most_frames=49,
        defaults={"height": 480, "width": 720, "num_frames": 49},
        latents="b t c h w",
    ),
    Kind(
        Pipeline("MochiPipeline", "Mochi1LoraLoaderMixin", _call(64, guidance_scale=4.5)),
        "Mochi 1",
        APACHE,
        grid=LatentGrid(time=6, space=16, channels=48),
        frame_rate=30.0,
        most_pixels=848 * 480,
        in_float8=(0.62, 0.64),
        most_frames=163,
        defaults={"height": 480, "width": 848, "num_frames": 85},
    ),
    # Others of the family have sparse attention, which needs a compiled transformer.
    Kind(
        KANDINSKY,
        "Kandinsky 5 Lite",
        "MIT",
        grid=LatentGrid(time=4, space=16, channels=64),
        most_pixels=768 * 512,
        in_float8=(0.57, 0.71),
        most_frames=121,
        where={"transformer.attention_type": "regular"},
        latents="b t h w c",
    ),
)
# Models that are also published for image-to-video alone: title of the row above -> the pipeline there, and the fields that differ.
FROM_PICTURES: dict[str, tuple[Pipeline, Values]] = {
    "Wan 2.2 A14B": (
        WAN_PICTURE,
        {"defaults": {"num_inference_steps": 40, "guidance_scale": 3.5}, "where": {"boundary_ratio": 0.9}, "text": WAN},
    ),
    "Wan 2.1": (WAN_PICTURE, {"text": WAN}),
    "HunyuanVideo 1.5, 480p": (HUNYUAN_PICTURE, {"text": HUNYUAN}),
    "HunyuanVideo 1.5, 720p": (HUNYUAN_PICTURE, {"text": HUNYUAN}),
    "SkyReels V2": (SKYREELS_PICTURE, {}),
    "CogVideoX 1.5": (COGVIDEOX_PICTURE, {}),
    "CogVideoX": (COGVIDEOX_PICTURE, {}),
    "Kandinsky 5 Lite": (KANDINSKY_PICTURE, {"least_frames": 17}),  # the first four latent frames get the contrast of those that follow
}


def _from_pictures(kind: Kind) -> Kind:
    pipeline, other = FROM_PICTURES[kind.title]
    return replace(kind, pipeline=pipeline, title=f"{kind.title}, from pictures", with_picture=pipeline, **other)


# The first row that fits a folder describes it.
KINDS = (*FROM_TEXT, *(_from_pictures(kind) for kind in FROM_TEXT if kind.title in FROM_PICTURES))


def find_kind(folder: Path, index: Config) -> Kind | None:
    """Return the row that describes a folder with this model_index.json (None: it is not served)."""
    return next((kind for kind in KINDS if kind.fits(folder, index)), None)


def _value_in(folder: Path, index: Config, key: str) -> Any:
    part, _, name = key.rpartition(".")
    return (read_json(config_of(folder / part)) if part else index).get(name)
