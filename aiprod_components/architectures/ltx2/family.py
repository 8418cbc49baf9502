"""Build the family of an LTX-2 model from its folder, with the defaults of its version, and load its networks."""

import re
from collections.abc import Mapping
from dataclasses import dataclass, replace
from functools import cached_property
from pathlib import Path
from typing import TYPE_CHECKING, Any, ClassVar

from aiprod_components.architectures.hf.family import FolderFamily, check_packages, check_single_files
from aiprod_components.architectures.hf.folder import (
    UNKNOWN_LICENCE,
    licence_of,
    read_json,
)
from aiprod_components.architectures.hf.hub_folder import open_folder, open_part
from aiprod_components.architectures.ltx2 import ARCHITECTURE
from aiprod_components.architectures.ltx2.folder import (
    DEFAULT_BLOCK_COUNT,
    GUIDED_TRANSFORMER_FOLDER,
    TEMPORAL_UPSAMPLER_FOLDER,
    VERSIONS,
    Version,
    check_folder,
    choose_transformer,
    class_of,
    detect_variant,
    detect_version,
    skippable_blocks,
    variant_warning,
)
from aiprod_components.architectures.ltx2.negative_prompt import negative_prompt
from aiprod_components.architectures.ltx2.options import VARIANTS, LTX2Options
from aiprod_components.calls import Guidance
from aiprod_components.diffusion.schedulers import TokenShift
from aiprod_components.errors import CheckpointError, checkpoint_errors
from aiprod_components.families.base import Chaining, Family, Limits, SamplingDefaults
from aiprod_components.files.digests import digest_of_file
from aiprod_components.files.presence import is_dir, is_file
from aiprod_components.hub.repositories import fetch_headers, find_name
from aiprod_components.lora.description import LoraFile, Shapes, changeable_layers
from aiprod_components.lora.layers import LayerNames, rename
from aiprod_components.models.tiny_decoder_file import TinyLatents
from aiprod_components.values import LatentGrid, VideoShape

if TYPE_CHECKING:
    import torch
    from torch import Tensor, nn

    from aiprod_components.architectures.hf.weights.conversion import Conversion

# The noise levels of the distilled model's 8 steps in stage 1, and of the 3 steps of stage 2. Each list ends with 0.
DISTILLED_SIGMAS = (1.0, 0.99375, 0.9875, 0.98125, 0.975, 0.909375, 0.725, 0.421875, 0.0)
REFINEMENT_SIGMAS = (0.909375, 0.725, 0.421875, 0.0)
DRAFT_SHIFT = 2.05  # the shift of stage 1's noise schedule for the guided (not distilled) model; the same at every video size
MAX_TOKENS = 1024  # every prompt is padded or cut to this length
AUDIO_RATE = 25.0  # audio latents per second

# Offloading moves most of a stage's weights to RAM. The fraction that is still on the GPU is called resident.
# The text encoder's "connectors" are resident: the networks that turn the language model's states into embeddings.
TEXT_ENCODER_RESIDENT_FRACTION = 0.21  # in LTX-2 2.3 and 2.5
TEXT_ENCODER_RESIDENT_FRACTION_2_0 = 0.11  # in LTX-2 2.0
TRANSFORMER_RESIDENT_FRACTION = 0.065  # two blocks at a time, and all layers outside the blocks

USED_SUBMODULE = "language_model"  # only this submodule of the text encoder is used; the other submodules read images and audio

DISTILLED_VARIANT = "distilled"  # the value of the option `variant` for the few-step model
DISTILLED_LORA_NAME = "distilled"  # the name of the LoRA with which the guided model runs stage 2 in a few steps
UPSAMPLER_FOLDER = "latent_upsampler"  # the folder of the spatial upsampler
# Requests can be planned without the model's files. `guess_family` then looks for the version in a name, such as that of
# the model's folder. It assumes this version if the name has none.
DEFAULT_VERSION = "2.3"
# The folder of each network, by the name that pipelines use for it.
COMPONENT_FOLDERS = {
    "denoiser": "transformer",
    "refiner": "transformer",
    "upsampler": UPSAMPLER_FOLDER,
    "temporal_upsampler": TEMPORAL_UPSAMPLER_FOLDER,
}
# Regex replacements that turn a layer's name in diffusers into its original name. LoRAs use either.
LTX2_NAMES = {
    r"^(audio_)?proj_in": r"\1patchify_proj",
    r"^(audio_)?time_embed": r"\1adaln_single",
    r"^(audio_)?prompt_adaln": r"\1prompt_adaln_single",
    r"^av_cross_attn_(video|audio)_scale_shift": r"av_ca_\1_scale_shift_adaln_single",
    r"^av_cross_attn_(video|audio)_(a2v|v2a)_gate": r"av_ca_\2_gate_adaln_single",
    r"(video|audio)_a2v_cross_attn_scale_shift_table": r"scale_shift_table_a2v_ca_\1",
    r"norm_([qk])$": r"\1_norm",
}


@dataclass(frozen=True, kw_only=True)
class LTX2Family(FolderFamily):
    """An LTX-2 model, loaded from the diffusers folder `weights`."""

    architecture = ARCHITECTURE
    encodes_prompts_separately: ClassVar[bool] = True
    antialiases_keyframes: ClassVar[bool] = False

    options: LTX2Options
    version: Version
    # The file that the option `distilled_lora` names. A LoRA called "distilled" among the model's other LoRAs takes
    # precedence.
    distilled_lora: Path | None = None

    @property
    def dtype(self) -> "torch.dtype":
        return self.options.dtype

    @property
    def unsupported_fields(self) -> Mapping[str, str]:
        return {"modality_direction": "compiled blocks skip both directions or none; leave it out"} if self.options.compile else {}

    @property
    def tiny_decoder_format(self) -> TinyLatents:
        return TinyLatents(self.grid, "taeltx_2" if self.version.name == "2.0" else "taeltx2_3")  # 2.5 has the latents of 2.3

    @property
    def transformer(self) -> str:
        """The folder of stage 1's transformer."""
        return GUIDED_TRANSFORMER_FOLDER if is_dir(self.folder / GUIDED_TRANSFORMER_FOLDER) and not self.is_distilled else "transformer"

    @property
    def refines_by_lora(self) -> bool:
        """Whether the refiner's transformer is a guided one, which refines in a few steps only with the distilled LoRA."""
        return not self.is_distilled and self.transformer != GUIDED_TRANSFORMER_FOLDER

    @property
    def refiner_lora(self) -> LoraFile | None:
        """The LoRA that is fused into the refiner's transformer (None: it needs none)."""
        return self.lora(DISTILLED_LORA_NAME) if self.refines_by_lora else None

    @cached_property
    def text_window(self) -> tuple[str, int] | None:
        return (str(self.folder / "tokenizer"), MAX_TOKENS) if is_dir(self.folder) else None

    @cached_property
    def missing_weights(self) -> Mapping[str, str]:
        if not is_dir(self.folder):  # the family plans, and computes nothing
            return {}
        missing: dict[str, str] = {}
        if not self.has("upsampler"):
            way_out = f"set the family's arg upsampler to {self.version.upsampler}"
            missing["upsampler"] = f"the folder {UPSAMPLER_FOLDER}, which this checkpoint lacks; {way_out}"
        if self.refines_by_lora and DISTILLED_LORA_NAME not in self.lora_files:
            way_out = f"set the family's arg distilled_lora to {self.version.distilled_lora}"
            missing["refiner"] = f"the distilled LoRA, which this checkpoint lacks; {way_out}"
        return missing

    def sharing_error(self, stage: str) -> str | None:
        if error := super().sharing_error(stage):
            return error
        # Each rank would decide by its own tokens whether to skip blocks, and wait for ranks that decided otherwise.
        is_cached = self.options.cache and stage != "vae_decoder"
        return "cache and ranks do not go together; leave out cache or placement_group_bundles" if is_cached else None

    @property
    def lora_family(self) -> str:
        return ARCHITECTURE.name

    @property
    def lora_files(self) -> dict[str, Path]:
        return ({} if self.distilled_lora is None else {DISTILLED_LORA_NAME: self.distilled_lora}) | super().lora_files

    def _describe_lora(self, file: Path) -> LoraFile:
        lora = super()._describe_lora(file)
        return replace(lora, name=DISTILLED_LORA_NAME, stages=("denoiser",)) if file == self.distilled_lora else lora

    @property
    def loras(self) -> dict[str, LoraFile]:
        return super().loras if is_dir(self.folder) else {}  # without weights nobody can say what fits them

    def changeable_shapes(self, name: str) -> Shapes:
        return self._layer_names.known  # both stages have the same transformer

    @cached_property
    def _layer_names(self) -> LayerNames:
        return layer_names(self.shapes(self.transformer))

    @property
    def _fused_file(self) -> Path | None:
        return self.lora_files.get(DISTILLED_LORA_NAME) if self.refines_by_lora else None

    def hashed_files(self) -> list[Path]:
        file = self._fused_file
        return super().hashed_files() + ([] if file is None or file in self.hub_names else [file])

    @cached_property
    def fingerprint(self) -> str:
        file = self._fused_file
        fused = file and str(self.hub_names.get(file) or digest_of_file(file))
        return self.fingerprint_with({"name": self.name, "version": self.version.name, "is_distilled": self.is_distilled, "fused": fused})

    def networks_of(self, stage: str) -> tuple[str, ...]:
        """Return the folders that a stage loads. The tokenizer always comes from the checkpoint."""
        return (self.transformer,) if stage == "denoiser" else super().networks_of(stage)

    def has_part(self, name: str) -> bool:
        part = COMPONENT_FOLDERS.get(name, name)
        return is_file(self.part(part) / "config.json")

    def load(self, name: str, *, used_submodule: str | None = None, conversion: "Conversion | None" = None) -> "nn.Module":
        """Load the network in the folder `name` for inference. Raises CheckpointError naming the file and the way out."""
        return super().load(name, used_submodule=USED_SUBMODULE if name == "text_encoder" else used_submodule, conversion=conversion)

    def class_of(self, name: str) -> tuple[str, str]:
        return class_of(self.folder, name)

    def dtype_of(self, name: str) -> "torch.dtype":
        import torch

        return torch.float32 if name == "vocoder" else self.dtype  # it sums many small numbers: below float32 the audio is audibly wrong

    def single_file(self, name: str) -> str | None:
        """The arg `transformer` is stage 1's, which is the refiner's too unless the folder has two."""
        if name in ("transformer", GUIDED_TRANSFORMER_FOLDER):
            return self.options.transformer if name == self.transformer and name not in self.replaced_folders else None
        return super().single_file(name)

    @property
    def float8_fractions(self) -> Mapping[str, float]:
        return {
            stage: fraction for stage, fraction in super().float8_fractions.items() if not self.is_quantized(self.networks_of(stage)[0])
        }

    @property
    def offload_fractions(self) -> Mapping[str, float]:
        """Count the text encoder's connectors whole, since they stay on the GPU."""
        connectors = TEXT_ENCODER_RESIDENT_FRACTION_2_0 if self.version.name == "2.0" else TEXT_ENCODER_RESIDENT_FRACTION
        return {"text_encoder": connectors, "denoiser": TRANSFORMER_RESIDENT_FRACTION, "refiner": TRANSFORMER_RESIDENT_FRACTION}

    def tokenizer(self) -> Any:
        """Load the tokenizer. Raises CheckpointError when it is missing or damaged."""
        from aiprod_components.architectures.hf.networks import load_tokenizer

        return load_tokenizer(self.folder / "tokenizer")

    def statistics(self, name: str) -> "tuple[Tensor, Tensor]":
        """Return mean and deviation of each latent channel of `vae` or `audio_vae`, rounded to `dtype` as diffusers' pipelines do."""
        found = self.tensors(name, ("latents_mean", "latents_std"))
        return found["latents_mean"].to(self.dtype), found["latents_std"].to(self.dtype)

    def config(self, name: str) -> dict[str, Any]:
        return read_json(self.part(name) / "config.json")


def make(name: str, weights: str | None, options: LTX2Options) -> Family:
    """Make the family of a folder. Raises CheckpointError when it cannot be served, naming the file responsible and the way out."""
    if weights is None:
        raise CheckpointError("family ltx2 ships no weights: name a diffusers folder of LTX-2 2.0, 2.3 or 2.5 as weights, or ltx2.3")
    check_packages(f"family {name}")
    if options.variant not in (None, *VARIANTS):
        raise CheckpointError(f"variant {options.variant!r} of {name} is unknown; the variants are {', '.join(VARIANTS)}")
    folder, hub = open_folder(weights)
    with checkpoint_errors(folder):
        check_folder(folder, is_deferred=lambda part: hub is not None or part in options.files)
        version = detect_version(folder / "transformer")
        variant = options.variant or detect_variant(folder)
        blocks = skippable_blocks(choose_transformer(folder, variant))
        family = _describe(folder, version, variant, blocks=blocks, options=options)
        check_single_files(family)
        family = replace(family, name=name, hub=hub, licence=licence_of(folder), warning=variant_warning(folder, variant))
        return _with_distilled_lora(_with_upsampler(family, options.upsampler), options.distilled_lora)


def _with_upsampler(family: LTX2Family, weights: str | None) -> LTX2Family:
    if weights is None:
        return family
    folder, name = open_part(weights, UPSAMPLER_FOLDER)
    return replace(
        family, replaced_folders={UPSAMPLER_FOLDER: folder}, hub_names={**family.hub_names, **({} if name is None else {folder: name})}
    )


def _with_distilled_lora(family: LTX2Family, file: str | None) -> LTX2Family:
    if file is None:
        return family
    name = find_name(file)
    if not file.partition("@")[0].endswith(".safetensors") or not (Path(file).is_file() if name is None else "" in name.sizes):
        raise CheckpointError(f"distilled_lora {file} is no .safetensors file; name one, here or as ORG/NAME/FILE")
    named = {} if name is None else fetch_headers(name)[1]
    return replace(family, distilled_lora=next(iter(named), Path(file)), hub_names={**family.hub_names, **named})


def ltx2_without_weights(version: str, variant: str) -> Family:
    """Describe LTX-2 without a folder, so that requests can be planned and their cost estimated, but not run."""
    return _describe(Path("absent"), VERSIONS[version], variant, blocks=DEFAULT_BLOCK_COUNT, options=LTX2Options())


def guess_family(hint: str, options: Mapping[str, Any]) -> Family:
    """Describe the version and the variant that a text names, such as the name of a folder."""
    named = re.search("|".join(map(re.escape, VERSIONS)), hint)
    return ltx2_without_weights(
        named[0] if named else DEFAULT_VERSION, options.get("variant") or VARIANTS[DISTILLED_VARIANT in hint.lower()]
    )


def _describe(folder: Path, version: Version, variant: str, *, blocks: int, options: LTX2Options) -> LTX2Family:
    guidance = _guidance(version, blocks=blocks, is_distilled=variant == DISTILLED_VARIANT)
    return LTX2Family(
        name="ltx2",
        title=f"LTX-2 {version.name}, {variant}, {options.precision}",
        licence=UNKNOWN_LICENCE,
        grid=LatentGrid(time=8, space=32, channels=128, audio_rate=AUDIO_RATE),
        limits=Limits(
            max_frames=3601, min_side=64, max_side=3840, max_pixels=3840 * 2176, max_steps=100, max_prompt_bytes=4000, max_seconds=60.1
        ),
        sampling=SamplingDefaults(
            num_inference_steps=version.num_inference_steps,
            guidance=guidance,
            audio_guidance=guidance if guidance == Guidance() else replace(guidance, scale=7.0),
            shift=TokenShift(few_tokens=1024, few_shift=0.95, many_tokens=4096, many_shift=2.05),
            refinement_sigmas=REFINEMENT_SIGMAS,
            distilled_sigmas=DISTILLED_SIGMAS,
            scheduler="stretched_flow",
            draft_shift=DRAFT_SHIFT,
            negative_prompt=negative_prompt(),
        ),
        chaining=Chaining(window=1201, overlap=3, seconds=20.1),
        attention_blocks=blocks,
        video=VideoShape(num_frames=121, height=512, width=768, frame_rate=24.0),
        frame_rates=(24.0, 25.0, 30.0, 60.0),
        refined=VideoShape(num_frames=121, height=1024, width=1536, frame_rate=24.0),
        weights=folder,
        is_distilled=variant == DISTILLED_VARIANT,
        version=version,
        options=replace(options, variant=None),  # `is_distilled` says it, whether the args or the folder did
    )


def _guidance(version: Version, *, blocks: int, is_distilled: bool) -> Guidance:
    """Return the default guidance of the video; the audio's differs only in its scale."""
    if is_distilled:
        return Guidance()
    guidance = Guidance(scale=3.0, rescale=0.7, modality_scale=3.0)
    return replace(guidance, stg_scale=1.0, stg_blocks=(min(version.skipped_block, blocks - 1),)) if blocks else guidance


def layer_names(weights: Shapes) -> LayerNames:
    """Return the layer names of a transformer with these weights. LoRAs cannot change its norms and tables, which a batch shares."""
    known = changeable_layers(weights)
    every = {key.removesuffix(".weight"): shape for key, shape in weights.items() if not key.endswith(".bias")}
    fixed = {name: shape for name, shape in every.items() if name not in known}
    return LayerNames(known, aliases={rename(name, LTX2_NAMES): name for name in every}, fixed=fixed)
