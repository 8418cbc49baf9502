"""List the models that are served through diffusers' modular pipelines. The table `KINDS` has one row for each model.

A modular pipeline is a sequence of "blocks", such as a block that encodes the prompt. A "part" is one subfolder of a
model, such as `vae`. Nothing here imports torch.
"""

from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Any

from aiprod_components.architectures.hf.original_names import NO_OTHER_NAMES, OriginalNames
from aiprod_components.architectures.modular.loops import EulerLoop, Loop, RenoisingLoop
from aiprod_components.architectures.modular.references import AUDIOS_FIELD, IMAGES_FIELD, VIDEOS_FIELD, ReferenceRules
from aiprod_components.families.architecture import Lazy
from aiprod_components.families.limits import Limits
from aiprod_components.hub.licences import JOYAI_ECHO, MINIMAX_H3, Licence
from aiprod_components.models.tiny_decoder_file import TinyLatents
from aiprod_components.values import ClipGrid, LatentGrid, VideoShape

if TYPE_CHECKING:
    from aiprod_components.architectures.hf.weights.single_header import FileAdapter
    from aiprod_components.architectures.modular.decoding_modes import Decoding
    from aiprod_components.architectures.modular.inputs import Inputs
    from aiprod_components.architectures.modular.passes import Speedups

# A key of `ModelKind.blocks` that is not a real stage. Its blocks resize a call's media on the CPU. Each encoder stage
# runs them before its own blocks.
PREPARING_STAGE = "preparing"


@dataclass(frozen=True)
class Workflow:
    """One way to serve a model, with its own transformer.

    - `networks`: the names of each stage's networks.
    - `takes`: the media fields that a request may have.
    - `needs`: the media fields that a request must have.
    - `file_pattern`: a regex that recognizes this workflow's weight files by name. Their tensors do not reveal the
      workflow, since all workflows have the same shapes.
    """

    networks: Mapping[str, tuple[str, ...]]
    takes: tuple[str, ...]
    needs: tuple[str, ...] = ()
    file_pattern: str | None = None


@dataclass(frozen=True, kw_only=True)
class ModelKind:
    """A model with one denoising loop, in which each step is one pass through its transformer.

    - `pipeline`: the pipeline's class in diffusers, as the index file in the model's folder names it.
    - `networks`: the library and class of each network.
    - `other_parts`: the subfolders without weights, other than the tokenizer. Each comes with a file that it must contain.
    - `blocks`: for each stage, the names of the blocks, or groups of blocks, that the stage runs.
    - `loop`: how to run the denoising loop one step at a time.
    - `decoding`: how to decode latents to frames.
    - `sample_rate`: the sample rate of the generated audio.
    - `speedups`: the code for using several ranks and for skipping steps (see `passes.py`). None: the model can do neither.
    - `tiny_decoder_format`: the model's latent format, for a tiny preview decoder.
    - `workflows`: the ways to serve the model. The first is the default.
    - `configs`: values that the parts' configs must have, because blocks assume them. For example, a stage that does
      not load the VAE cannot read its compression ratios, and assumes the values given here.
    - `unused`: for a network, a regex for the modules that no result depends on.
    - `references`: how the model takes reference images, videos and audio, if it does.
    - `memory_images`: how many reference images a model without `references` takes. These images are cropped like frames,
      and the text encoder does not see them.
    - `unused_outputs`: encoder outputs that no later stage reads.
    - `unsupported_fields`: request fields that this model refuses, in addition to those that all models refuse, each with the reason.
    - `text_tokens`: how many tokens of a prompt the model reads, if not all.
    - `prompt_form`: the name of the structured format that prompts should have.
    - `original_names`: the names of the transformer's layers in the model's original code. Most LoRAs use those names.
    - `file_adapters`: a function that returns how a network's single files differ from its class.
    - `has_sparse_versions`: whether the transformer may be trained for sparse attention.
    - `memory_factor`: corrects the memory estimate of `count_token_bytes` to what `aiprod fit` counts for a pass.
    """

    title: str
    licence: Licence
    pipeline: str
    inputs: "Lazy[Inputs]"
    lora_loader: str
    networks: Mapping[str, tuple[str, str]]
    other_parts: Mapping[str, str]
    blocks: Mapping[str, tuple[str, ...]]
    loop: Loop
    decoding: "Lazy[Decoding]"
    sample_rate: int
    workflows: Mapping[str, Workflow]
    configs: Mapping[str, Mapping[str, Any]]
    unused: Mapping[str, str]
    file_adapters: "Lazy[Callable[..., FileAdapter | None]] | None" = None
    has_sparse_versions: bool = False
    grid: LatentGrid
    limits: Limits
    video: VideoShape
    steps: int
    references: ReferenceRules | None = None
    memory_images: int = 0
    unused_outputs: tuple[str, ...] = ()
    unsupported_fields: Mapping[str, str] = field(default_factory=dict[str, str])
    text_tokens: int | None = None
    prompt_form: str | None = None
    original_names: OriginalNames = NO_OTHER_NAMES
    memory_factor: float
    float8_fractions: Mapping[str, float]
    offload_fractions: Mapping[str, float] = field(default_factory=dict[str, float])
    precomputed: str | None = None  # a substring of the names of the weights that `offload: conditioning` leaves in RAM
    speedups: "Lazy[Speedups] | None" = None
    tiny_decoder_format: TinyLatents | None = None


H3_NAMES = OriginalNames(
    {
        r"^transformer_blocks": "blocks",
        r"refiner_blocks": "blocks",
        r"attn\.to_[qkv]$": "attn.qkv_proj",
        r"attn\.to_out\.0": "attn.out_proj",
        r"ff\.net\.0\.proj": "mlp.fc1",
        r"ff\.net\.2": "mlp.fc2",
        r"^proj_in": "video_patch_proj",
        r"^audio_proj_in": "audio_patch_proj",
        r"^context_embedder": "condition_proj",
        r"^time_embedder\.linear_1": "time_embedder.proj_in",
        r"^time_embedder\.linear_2": "time_embedder.proj_out",
        r"^norm_out\.linear": "final_layer.adaln_proj.linear",
        r"^proj_out": "final_layer.video_out",
        r"^audio_proj_out": "final_layer.audio_out",
    },
    swapped_halves=r"mlp\.fc1$",
    ordered_by_head=r"^(?!base_model\.).*\.default\.weight$",  # DiffSynth's
)
H3_STAGES = {"text_encoder": ("text_encoder",), "audio_decoder": ("audio_vae",), "vae_decoder": ("vae",)}
H3_TRANSFORMERS = ("transformer", "transformer_ref")
H3 = ModelKind(
    title="MiniMax H3",
    licence=MINIMAX_H3,
    pipeline="MiniMaxH3ModularPipeline",
    inputs=Lazy(f"{__package__}.h3_inputs:INPUTS"),
    lora_loader="MiniMaxH3LoraLoaderMixin",
    networks={
        "text_encoder": ("transformers", "Qwen3VLForConditionalGeneration"),
        "vae": ("diffusers", "AutoencoderKLMiniMaxH3"),
        "audio_vae": ("diffusers", "AutoencoderKLMiniMaxH3Audio"),
        **dict.fromkeys(H3_TRANSFORMERS, ("diffusers", "MiniMaxH3Transformer3DModel")),
    },
    other_parts={
        "processor": "tokenizer_config.json",
        "scheduler": "scheduler_config.json",
        "audio_scheduler": "scheduler_config.json",
    },
    blocks={
        PREPARING_STAGE: ("before_encode",),
        "text_encoder": ("text_encoder",),
        "vae_encoder": ("vae_encoder",),
        "denoiser": ("denoise",),
        "audio_decoder": ("decode.audio",),
        "vae_decoder": ("decode.video",),
    },
    loop=EulerLoop("MiniMaxH3Scheduler", {"latents": "scheduler", "audio_latents": "audio_scheduler"}),
    decoding=Lazy(f"{__package__}.decoding_modes:BY_CLIPS"),
    sample_rate=32_000,
    workflows={
        "fl2va": Workflow(
            H3_STAGES | {"vae_encoder": ("vae",), "denoiser": ("transformer",)},
            takes=("image", "first_frame_model", "last_frame"),
            file_pattern=r"fl2va?",
        ),
        "ref2va": Workflow(
            H3_STAGES | {"vae_encoder": ("vae", "audio_vae"), "denoiser": ("transformer_ref",)},
            takes=(IMAGES_FIELD, VIDEOS_FIELD, AUDIOS_FIELD),
            needs=(IMAGES_FIELD,),  # or videos
            file_pattern=r"ref2va?|omni[ _-]?ref",
        ),
    },
    configs={
        **{name: {"stochastic_sampling": False} for name in ("scheduler", "audio_scheduler")},
        "vae": {
            "latent_channels": 24,
            "clip_length": 17,
            "token_drop": 3,
            "spatial_downsample_factors": [2, 2, 2, 2, 1, 1],
            "temporal_downsample_factors": [1, 2, 2, 1, 1, 1],
        },
        "audio_vae": {"latent_channels": 32, "sampling_rate": 32000},
        **{name: {"patch_size": [1, 2, 2]} for name in H3_TRANSFORMERS},
    },
    # H3 reads what enters layer 50 of 64. That layer stays, since the last state is normalized.
    unused={"text_encoder": r"lm_head|model\.language_model\.layers\.(5[1-9]|6\d)"},
    file_adapters=Lazy(f"{__package__}.h3_files:file_adapter_of"),
    has_sparse_versions=True,
    grid=ClipGrid(time=17, space=32, channels=96, audio_rate=80.0, clip_latents=5, rest_frames=5, rest_latents=2),
    limits=Limits(
        min_frames=124,
        max_frames=345,
        min_side=64,
        max_side=2016,
        max_pixels=768 * 1344,
        max_steps=100,
        max_prompt_bytes=16_000,
    ),
    video=VideoShape(124, 768, 1344, 24.0),
    steps=49,
    references=ReferenceRules(
        max_by_field={IMAGES_FIELD: 9, VIDEOS_FIELD: 3, AUDIOS_FIELD: 3},
        max_total=12,
        max_aspect_ratio=4,
        image_tokens=64 * 114,  # 16:9 at a short side of 2048
        canvas_short_edge=768,
        canvas_max_pixels=768 * 1344,
        encoder_frame_stride=12,
        sample_rate=32_000,
        trained_seconds=(2.0, 15.0),
    ),
    prompt_form="h3",
    original_names=H3_NAMES,
    memory_factor=1.7,  # with `reference`; fused blocks take a quarter less
    float8_fractions={"text_encoder": 0.52, "denoiser": 0.51},
    precomputed=".adaln_proj.",
    speedups=Lazy(f"{__package__}.h3_blocks:SPEEDUPS"),
    tiny_decoder_format=TinyLatents(LatentGrid(time=4, space=16, channels=24), "taeh3", clip_latents=5),
)
ECHO = ModelKind(
    title="JoyAI-Echo",
    licence=JOYAI_ECHO,
    pipeline="EchoModularPipeline",
    inputs=Lazy(f"{__package__}.echo_inputs:INPUTS"),
    lora_loader="LTX2LoraLoaderMixin",
    networks={
        "text_encoder": ("transformers", "Gemma3ForConditionalGeneration"),
        "connectors": ("ltx2", "LTX2TextConnectors"),
        "transformer": ("diffusers", "LTX2VideoTransformer3DModel"),
        "vae": ("diffusers", "AutoencoderKLLTX2Video"),
        "audio_vae": ("diffusers", "AutoencoderKLLTX2Audio"),
        "vocoder": ("ltx2", "LTX2VocoderWithBWE"),
    },
    other_parts={},
    blocks={
        "text_encoder": ("text_encoder",),
        "vae_encoder": ("vae_encoder",),
        "denoiser": ("denoise",),
        "audio_decoder": ("decode.audio_decode",),
        "vae_decoder": ("decode.video_decode",),
    },
    loop=RenoisingLoop({"latents": "predicted_video_x0", "audio_latents": "predicted_audio_x0"}),
    decoding=Lazy(f"{__package__}.decoding_modes:BY_BLOCK"),
    sample_rate=48_000,
    workflows={
        "r2v": Workflow(
            {
                "text_encoder": ("text_encoder", "connectors"),
                "vae_encoder": ("vae",),
                "denoiser": ("transformer",),
                "audio_decoder": ("audio_vae", "vocoder"),
                "vae_decoder": ("vae",),
            },
            takes=("image", "first_frame_model", IMAGES_FIELD),
        ),
    },
    configs={
        "vae": {"latent_channels": 128, "timestep_conditioning": False},
        "audio_vae": {"mel_bins": 64, "sample_rate": 16_000, "mel_hop_length": 160},
        "vocoder": {"_class_name": "LTX2VocoderWithBWE", "output_sampling_rate": 48_000},
        "transformer": {"patch_size": 1, "patch_size_t": 1},
    },
    unused={"text_encoder": r"lm_head|(model\.)?vision_tower"},
    grid=LatentGrid(time=8, space=32, channels=128, audio_rate=25.0),
    limits=Limits(
        min_frames=9,
        max_frames=241,
        min_side=64,
        max_side=1920,
        max_pixels=736 * 1280,
        min_steps=8,
        max_steps=8,
        max_prompt_bytes=16_000,
    ),
    video=VideoShape(241, 736, 1280, 25.0),
    steps=8,
    memory_images=7,
    unused_outputs=("prompt_embeds", "prompt_attention_mask"),  # 385 MB, of which the connectors make 13
    unsupported_fields={"flow_shift": "has its own schedule; leave it out", "last_frame": "takes only a first frame; leave it out"},
    text_tokens=1024,
    memory_factor=2.4,
    float8_fractions={"text_encoder": 0.64, "denoiser": 0.51},
    offload_fractions={"text_encoder": 0.22},  # the connectors stay on the GPU
)
KINDS = {kind.pipeline: kind for kind in (H3, ECHO)}
