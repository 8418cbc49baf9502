"""Families whose networks have the sizes of real ones and no weights."""

from collections.abc import Mapping
from dataclasses import fields, replace
from importlib import import_module
from pathlib import Path
from typing import Any, ClassVar

import torch
from torch import Tensor, nn

from aiprod_components.errors import ConfigError
from aiprod_components.families.base import Family
from aiprod_components.families.diffusers import DiffusersFamily
from aiprod_components.families.loras import LoraFile
from aiprod_components.families.ltx2 import FLOAT8, MAX_TOKENS, PRODUCTS, LTX2Family
from aiprod_components.families.ltx2_folder import class_of
from aiprod_components.models.configs import read_config
from aiprod_components.models.networks import NETWORKS

Sizes = Mapping[str, Any]
NOTHING: Sizes = {}
# LTX-2's parts: library, class, and where its config differs from the defaults of the class. 2.5 has the sizes of 2.3.
GEMMA: Sizes = {
    "text_config": {
        "vocab_size": 262_208,
        "hidden_size": 3840,
        "intermediate_size": 15_360,
        "num_hidden_layers": 48,
        "num_attention_heads": 16,
        "num_key_value_heads": 8,
        "head_dim": 256,
        "sliding_window": 1024,
    }
}
EARLY: Mapping[str, tuple[str, str, Sizes]] = {
    "text_encoder": ("transformers", "Gemma3ForConditionalGeneration", GEMMA),
    "connectors": ("ltx2", "LTX2TextConnectors", {"rope_type": "split"}),
    "transformer": ("diffusers", "LTX2VideoTransformer3DModel", {"rope_type": "split"}),
    "vae": ("diffusers", "AutoencoderKLLTX2Video", {"decoder_causal": False}),
    "audio_vae": ("diffusers", "AutoencoderKLLTX2Audio", {}),
    "vocoder": ("ltx2", "LTX2Vocoder", {}),
    "latent_upsampler": ("ltx2", "LTX2LatentUpsamplerModel", {}),
}
TRUE: Sizes = dict.fromkeys(("gated_attn", "audio_gated_attn", "cross_attn_mod", "audio_cross_attn_mod", "perturbed_attn"), True)
LATE: Mapping[str, tuple[str, str, Sizes]] = {
    **EARLY,
    "connectors": (
        "ltx2",
        "LTX2TextConnectors",
        {
            **dict.fromkeys(("video_connector_num_attention_heads", "audio_connector_num_attention_heads"), 32),
            **dict.fromkeys(("video_connector_num_layers", "audio_connector_num_layers"), 8),
            **dict.fromkeys(("video_gated_attn", "audio_gated_attn", "per_modality_projections", "proj_bias"), True),
            "audio_connector_attention_head_dim": 64,
            "rope_type": "split",
        },
    ),
    "transformer": ("diffusers", "LTX2VideoTransformer3DModel", {**TRUE, "use_prompt_embeddings": False, "rope_type": "split"}),
    "vae": (
        "diffusers",
        "AutoencoderKLLTX2Video",
        {
            "block_out_channels": (256, 512, 1024, 1024),
            "layers_per_block": (4, 6, 4, 2, 2),
            "decoder_block_out_channels": (256, 512, 512, 1024),
            "decoder_layers_per_block": (4, 6, 4, 2, 2),
            "decoder_spatio_temporal_scaling": (True,) * 4,
            "decoder_inject_noise": (False,) * 5,
            "upsample_type": ("spatiotemporal", "spatiotemporal", "temporal", "spatial"),
            "upsample_residual": (False,) * 4,
            "upsample_factor": (2, 2, 1, 2),
            "decoder_causal": False,
            "decoder_spatial_padding_mode": "zeros",
        },
    ),
    "vocoder": ("ltx2", "LTX2VocoderWithBWE", {}),
}
PUBLISHED = {"2.0": EARLY, "2.3": LATE, "2.5": LATE}


def outlined(family: Family) -> Family:
    """Return the family without weights. Raises ConfigError for a model that another server has."""
    if isinstance(family, tuple(OUTLINED.values())):
        return family
    if family.architecture not in OUTLINED:
        raise ConfigError(f"{family.name} is on another server, and needs nothing of the GPUs here; its engine says what it needs there")
    given: dict[str, Any] = {field.name: getattr(family, field.name) for field in fields(family)}
    given["backbone"] = replace(family.backbone, compile=False, cache=0.0)
    if "options" in given:
        # A GPU alone can move blocks to and fro, and nothing is skipped where nothing is computed.
        given["options"] = replace(given["options"], compile=False, offload="none", cache=0.0, attention="native")
        if given["options"].precision == PRODUCTS:  # without a card it would widen whole weights to float32, which no card does
            given["options"] = replace(given["options"], precision=FLOAT8)
    return OUTLINED[family.architecture](**given)


class OutlinedFamily(Family):
    """One of our own."""

    def load(self, name: str) -> nn.Module:
        return _own_network(self, name)


def _own_network(family: Family, name: str) -> nn.Module:
    component, folder = family.components[name], family.folder_of(name)
    config = component.config if folder is None else read_config(component.config_class, (folder / name).with_suffix(".json"))
    with torch.device("meta"):
        return NETWORKS[config.network](config).eval().requires_grad_(False)


class OutlinedDiffusers(DiffusersFamily):
    """A model of diffusers, with the configs of its folder."""

    def load(self, name: str) -> nn.Module:
        with torch.device("meta"):
            return build_network(*self.parts[name], folder=self.part(name), dtype=self.dtype_of(name))


class OutlinedLTX2(LTX2Family):
    """LTX-2, with the configs of its folder or, without one, those of the published versions."""

    place: ClassVar[str] = "meta"  # the device on which networks are built, with the random weights that their classes begin with

    @property
    def refiner_lora(self) -> LoraFile | None:
        """None: once it is fused, it takes no memory."""
        return None

    def load(self, name: str) -> nn.Module:
        if name in self.components:
            return _own_network(self, name)
        dtype = torch.float32 if name == "vocoder" else self.dtype
        with torch.device(self.place):
            if self.folder.is_dir():
                return build_network(*class_of(self.folder, name), folder=self._part(name), dtype=dtype)
            library, kind, sizes = PUBLISHED[self.version.name]["transformer" if name == "transformer_full" else name]
            return build_network(library, kind, sizes=sizes, dtype=dtype)

    def tokenizer(self) -> Any:
        return super().tokenizer() if self.folder.is_dir() else _Tokenizer()

    def config(self, name: str) -> dict[str, Any]:
        return super().config(name) if self.folder.is_dir() else {}

    def statistics(self, name: str) -> tuple[Tensor, Tensor]:
        channels = 128  # of video latents and of audio latents
        return torch.zeros(channels, dtype=self.dtype), torch.ones(channels, dtype=self.dtype)


OUTLINED: Mapping[str, type[Family]] = {each.architecture: each for each in (OutlinedFamily, OutlinedDiffusers, OutlinedLTX2)}


def build_network(library: str, kind: str, *, folder: Path | None = None, sizes: Sizes = NOTHING, dtype: torch.dtype) -> nn.Module:
    """Build a network of a library from the config in its folder, or else from these sizes."""
    module = library if library in ("diffusers", "transformers") else f"diffusers.pipelines.{library}"
    network: Any = getattr(import_module(module), kind)
    before = torch.get_default_dtype()
    torch.set_default_dtype(dtype)
    try:
        if library == "transformers":
            config = network.config_class(**sizes) if folder is None else network.config_class.from_pretrained(folder)
            config._attn_implementation = "sdpa"
            made = network(config)
        else:
            made = network(**sizes) if folder is None else network.from_config(network.load_config(folder, local_files_only=True))
    finally:
        torch.set_default_dtype(before)
    if library != "transformers":  # which keeps the layers that it declares in float32 only beside float16
        for name, weight in made.named_parameters():
            if not set(name.split(".")).isdisjoint(made._keep_in_fp32_modules or ()):
                weight.data = weight.data.float()  # as diffusers loads them
    return made.eval().requires_grad_(False)


class _Tokenizer:
    """Pads every prompt to as many tokens as the stage reads."""

    pad_token = padding_side = ""

    def __call__(self, texts: list[str], **_: Any) -> Any:
        from transformers import BatchEncoding

        shape = len(texts), MAX_TOKENS
        return BatchEncoding({"input_ids": torch.zeros(shape, dtype=torch.long), "attention_mask": torch.ones(shape, dtype=torch.long)})
