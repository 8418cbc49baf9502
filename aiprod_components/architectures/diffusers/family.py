"""Build a family from a diffusers model folder: identify the model, check its parts, and derive its limits and defaults.

A "part" is a component of the diffusers pipeline, with a subfolder of its own, such as `vae` or `scheduler`.
"""

import math
from collections.abc import Collection, Iterator, Mapping
from contextlib import suppress
from dataclasses import dataclass, replace
from functools import cached_property
from pathlib import Path
from typing import TYPE_CHECKING, Any

from aiprod_components.architectures.diffusers import ARCHITECTURE
from aiprod_components.architectures.diffusers.builds import TRANSFORMER_LAYOUTS, TransformerLayout
from aiprod_components.architectures.diffusers.kinds import (
    EDITING,
    MAX_480P_PIXELS,
    PARTIAL_GUIDANCE,
    RARE_FIELDS,
    WAN,
    WAN_IMAGE,
    WAN_VACE,
    ModelKind,
    find_kind,
)
from aiprod_components.architectures.diffusers.loras import LoraReader, make_lora_reader
from aiprod_components.architectures.diffusers.options import DiffusersOptions
from aiprod_components.architectures.diffusers.schedule import noise_levels
from aiprod_components.architectures.diffusers.sparsity import VSA, SparseConfig
from aiprod_components.architectures.hf.family import FolderFamily, check_packages, check_single_files
from aiprod_components.architectures.hf.folder import (
    GGUF,
    UNKNOWN_LICENCE,
    Config,
    check_weights,
    config_of,
    licence_of,
    open_weights,
    read_json,
    refuse_code,
    shapes_of,
)
from aiprod_components.architectures.hf.hub_folder import INDEX, open_folder, title_of
from aiprod_components.calls import Denoise, Guidance, Sample, SampleRest, Schedule
from aiprod_components.calls.partial_guidance import PASSES, PartialGuidance
from aiprod_components.errors import CheckpointError, ConfigError, checkpoint_errors, repair_hint
from aiprod_components.families.base import Family, Limits, SamplingDefaults
from aiprod_components.families.components import NetworkDescription
from aiprod_components.families.division import GUIDANCE_PARALLEL, ParallelConfig
from aiprod_components.families.magnitudes import Magnitudes, shipped_tables
from aiprod_components.families.options import AUTO
from aiprod_components.files.presence import is_dir, is_file
from aiprod_components.hub.repositories import is_named
from aiprod_components.lora.description import LoraFile
from aiprod_components.lora.headers import Layout, Shapes
from aiprod_components.models.text.token_counts import has_readable_tokenizer
from aiprod_components.models.tiny_decoder_file import TinyLatents
from aiprod_components.values import LatentGrid, VideoShape

if TYPE_CHECKING:
    import torch
    from torch import nn

    from aiprod_components.architectures.diffusers.sparse_layers import SparseLayers
    from aiprod_components.lora.files import Lora

LIBRARIES = ("diffusers", "transformers")  # the libraries that a model's parts may come from
NETWORK_CONFIG_FILE = "config.json"  # only a part with weights has this file
# For each request field that a model may not support: the end of the error message, which follows the model's name.
UNSUPPORTED_FIELDS = {
    "image": "begins with text alone; leave it out, or name a model that takes an image",
    "first_frame_model": "begins with text alone; leave it out, or name a model that takes an image",
    "image_strength": "keeps the image as it is; leave it out",
    "negative_prompt": "reads no negative prompt; say in the prompt what should be there instead",
    "guidance_scale": "was trained to do without guidance; leave it out",
    "sampler": "has one sampler, its own; leave it out",
    "last_frame": "takes no last frame; leave it out, or name Wan's I2V, FLF2V or VACE",
    # EDITING lists the fields for editing a video. Its first field, `last_frame`, has its own message above.
    **dict.fromkeys(EDITING[1:], "does not follow or edit a video; leave it out, or name Wan VACE"),
    "reference_videos": "takes no list of videos; send one reference_video to Wan VACE, or name MiniMax-H3",
    "reference_sounds": "takes no audio references; leave them out, or name MiniMax-H3",
    **dict.fromkeys(("flow_shift", "sigmas"), "has a fixed schedule; leave it out"),
    **dict.fromkeys(("guidance_scale_2", "boundary_ratio"), "has one transformer; leave it out"),
    **dict.fromkeys(PARTIAL_GUIDANCE, "treats all steps alike; leave it out, or name Wan or SkyReels"),
}
# The networks that LoRAs apply to. If a model has two, the second handles the low noise levels.
TRANSFORMER = "transformer"
TRANSFORMER_2 = "transformer_2"
TRANSFORMER_NOISE = {TRANSFORMER: "high", TRANSFORMER_2: "low"}  # the noise levels that each transformer handles
# The transformer that each stage runs, when the option `split` serves the second transformer as a stage of its own.
STAGE_TRANSFORMERS = {Sample.stage: TRANSFORMER, SampleRest.stage: TRANSFORMER_2}
# Pixels per latent, along one side, in CogVideoX's VAE. It converts the latent sizes in the transformer's config to pixels.
COGVIDEOX_VAE_COMPRESSION = 8
# These three constants estimate how much of a network is on the GPU while its weights are offloaded to RAM.
UMT5_EMBEDDING_FRACTION = 0.185  # fraction of the UMT5 text encoder's weights in its largest layer, the embeddings
BLOCKS_ON_GPU = 2  # one transformer block computes while the next is copied to the GPU
OUTSIDE_BLOCKS_FRACTION = 0.017  # fraction of Wan's weights outside its blocks; these stay on the GPU for the whole pass

FEW_STEPS_SHIFT = 5.0  # the flow shift that lightx2v's few-step LoRAs for Wan were distilled with (Euler sampler)
# Wan's two latent formats, each with the name of its published tiny decoder (a small, fast stand-in for the VAE).
# The key is the side of a token in pixels; a token is 2 x 2 latents. Wan 2.2 A14B and SkyReels use the format of Wan 2.1.
WAN_LATENTS = {
    16: TinyLatents(LatentGrid(time=4, space=8, channels=16), "taew2_1"),
    32: TinyLatents(LatentGrid(time=4, space=16, channels=48), "taew2_2"),
}
Part = tuple[str, str]  # library and class
NO_PARTS: Mapping[str, Part] = {}
DEFAULT_OPTIONS = DiffusersOptions()
MAGNITUDES_FOLDER = Path(__file__).with_name("magnitudes")  # MagCache's calibration tables; each file names its source
BLOCKS_OF_14B = 40  # a Wan with at least this many transformer blocks counts as the 14B model


@dataclass(frozen=True, kw_only=True)
class DiffusersFamily(FolderFamily):
    """A diffusers model, loaded from the folder `weights`. `parts` lists the components that the folder contains."""

    architecture = ARCHITECTURE

    options: DiffusersOptions
    kind: ModelKind
    parts: Mapping[str, Part]
    boundary: float | None = None  # the noise level between two transformers, of which the folder may leave one out
    blocks: int = 0  # `num_layers` of the first transformer, which tells the sizes of Wan apart
    heads: int = 0  # the max number of ranks that divides `num_attention_heads` of all transformers; 0 if the configs do not say
    sparse: SparseConfig | None = None  # the attention of those transformers whose weights have its layers

    @property
    def float8_fractions(self) -> Mapping[str, float]:
        wide = [
            stage
            for stage, name in STAGE_TRANSFORMERS.items()
            if not self.is_quantized(name) and (self.options.split or name == TRANSFORMER)
        ]
        encoder = {} if self.is_quantized("text_encoder") else {"text_encoder": self.kind.float8_fractions[0]}
        return encoder | dict.fromkeys(wide, self.kind.float8_fractions[1])

    @property
    def offload_fractions(self) -> Mapping[str, float]:
        """Return the fraction of each stage's weights that is on the GPU with offloading.

        That is two blocks of a Wan; one of a stage's two transformers, since only one computes at a time; and UMT5's large embeddings.
        """
        fractions = dict(super().offload_fractions)
        if self.blocks and self.transformer_layout.has_wan_layers:
            fractions |= {
                stage: min(BLOCKS_ON_GPU / self.blocks + OUTSIDE_BLOCKS_FRACTION, fractions[stage]) for stage in STAGE_TRANSFORMERS
            }
        fractions["denoiser"] /= max(len(self.networks_of("denoiser")), 1)
        if self.parts["text_encoder"][1] == "UMT5EncoderModel":
            fractions["text_encoder"] = UMT5_EMBEDDING_FRACTION
        return fractions

    @property
    def unsupported_fields(self) -> Mapping[str, str]:
        """Return the request fields that this model does not support, each with its error message."""
        return {name: f"{self.name} {UNSUPPORTED_FIELDS[name]}" for name in self._absent()}

    def _absent(self) -> Iterator[str]:
        kind = self.kind
        yield from ("image", "first_frame_model") if kind.image_pipeline is None else ("image_strength",)
        yield from (name for name in RARE_FIELDS if name not in kind.accepted_fields)
        yield from ("reference_videos", "reference_sounds")
        lacks = {
            "negative_prompt": kind.guidance != "prompts",
            "guidance_scale": kind.guidance == "none",
            **dict.fromkeys(("flow_shift", "sigmas"), not kind.is_flow),
            **dict.fromkeys(("guidance_scale_2", "boundary_ratio"), not self.parts.keys() >= TRANSFORMER_NOISE.keys()),
        }
        yield from (name for name, is_absent in lacks.items() if is_absent)

    @property
    def required_fields(self) -> frozenset[str]:
        return frozenset(self.kind.required_fields)

    @property
    def has_token_levels(self) -> bool:
        """Whether each token has a noise level of its own, as in Wan 2.2 5B. A given image is then encoded alone."""
        return bool(self.kind.config_values.get("expand_timesteps"))

    @property
    def has_two_transformers(self) -> bool:
        return self.boundary is not None

    @property
    def can_split(self) -> bool:
        return self.boundary is not None and self.parts.keys() >= TRANSFORMER_NOISE.keys()

    def high_steps(self, schedule: Schedule, *, steps: int) -> int | None:
        if not self.options.split:
            return None
        return self._steps_above_boundary(schedule, steps=steps)

    def step_passes(self, call: Sample, partial: PartialGuidance) -> tuple[int, ...]:
        steps = call.num_inference_steps
        levels = noise_levels(call.schedule, steps=steps, own_shift=self.own_shift).tolist()
        high_steps = self._steps_above_boundary(call.schedule, steps=steps)
        return tuple(PASSES[each] for each in partial.by_step(levels, scales=call.scales, high_steps=high_steps))

    def first_transformer_steps(self, call: Sample) -> int:
        return self._steps_above_boundary(call.schedule, steps=call.num_inference_steps)

    @property
    def batches_guidance(self) -> bool:
        return bool(self.parts) and self.transformer_layout.batches_guidance

    def shipped_magnitudes(self, call: Denoise | Sample) -> tuple[Magnitudes, ...]:
        is_vace_2_2 = self.always_encodes and self.has_two_transformers
        return () if is_vace_2_2 or isinstance(call, Denoise) else _published_tables(self.kind.title, call, blocks=self.blocks)

    def _steps_above_boundary(self, schedule: Schedule, *, steps: int) -> int:
        if self.boundary is None or not self.can_split:
            return steps
        boundary = self.boundary if schedule.boundary_ratio is None else schedule.boundary_ratio
        return int((noise_levels(schedule, steps=steps, own_shift=self.own_shift) >= boundary).sum())

    @property
    def transformer_layout(self) -> TransformerLayout:
        return TRANSFORMER_LAYOUTS[self.parts[self.networks_of("denoiser")[0]][1]]

    @property
    def parallelism(self) -> ParallelConfig:
        has_only_passes = self.options.parallel == AUTO and not self.transformer_layout.has_wan_layers
        return ParallelConfig(GUIDANCE_PARALLEL if has_only_passes else self.options.parallel, self.heads)

    @property
    def unshared_error(self) -> str | None:
        if self.options.parallel == AUTO:
            return None
        return f"parallel: {self.options.parallel} says what the ranks of a denoiser divide, and none has ranks; leave parallel out"

    def sharing_error(self, stage: str) -> str | None:
        if stage not in STAGE_TRANSFORMERS:
            return super().sharing_error(stage)
        if self.options.cache:
            return "cache and ranks do not go together; leave out cache or placement_group_bundles"
        parallel = self.parallelism.parallel
        if parallel != GUIDANCE_PARALLEL and not self.transformer_layout.has_wan_layers:
            return f"parallel: {parallel} is for Wan and SkyReels, and {self.name} is {self.kind.title}; leave parallel out"
        has_passes = self.kind.guidance in ("prompts", "empty") and (
            self.transformer_layout.can_batch or not self.transformer_layout.batches_guidance
        )
        if parallel == GUIDANCE_PARALLEL and not has_passes:
            return f"ranks can divide neither the tokens nor the guidance of {self.kind.title}; leave placement_group_bundles out"
        return None

    @property
    def embeds_guidance(self) -> bool:
        return self.kind.guidance == "embedded"

    @property
    def takes_true_cfg_scale(self) -> bool:
        return self.kind.scale_argument == "true_cfg_scale"

    @property
    def tiny_decoder_format(self) -> TinyLatents | None:
        return WAN_LATENTS[self.grid.space] if self.parts.get("vae") == ("diffusers", "AutoencoderKLWan") else None

    @property
    def always_encodes(self) -> bool:
        return self.kind.pipeline == WAN_VACE

    def published_settings(self, pixels: float) -> Mapping[str, Any]:
        shift = self.kind.shift_at(pixels, own=self.own_shift)
        return {**self.kind.request_defaults, **({} if shift is None else {"flow_shift": shift})}

    def lora_settings(self, lora: LoraFile, *, is_guided: bool = False) -> Mapping[str, Any]:
        """Add the few steps that a LoRA's name promises, unless the request wants guidance: people add such LoRAs to long runs, too."""
        if lora.few_steps is None or is_guided:
            return lora.settings
        schedule = {"sampler": "euler", "flow_shift": FEW_STEPS_SHIFT} if "sampler" in self.kind.accepted_fields else {}
        guidance = {} if self.embeds_guidance else {"guidance_scale": 1.0}
        return {"num_inference_steps": lora.few_steps, **guidance, **schedule, **lora.settings}

    @cached_property
    def text_window(self) -> tuple[str, int] | None:
        tokenizer = self.part(self.kind.tokenizer)
        return (str(tokenizer), self.kind.call_defaults["max_sequence_length"]) if has_readable_tokenizer(tokenizer) else None

    @property
    def template_tokens(self) -> int:
        return self.kind.pipeline.template_tokens

    def changeable_shapes(self, name: str) -> Shapes:
        return self._lora_reader.layer_shapes

    @cached_property
    def _lora_reader(self) -> LoraReader:
        shapes = self._with_added_names(self.shapes(self.networks_of("denoiser")[0]))
        known = {key.removesuffix(".weight"): shape for key, shape in shapes.items() if not key.endswith(".bias")}
        return make_lora_reader(known, self.kind.pipeline.lora_loader)

    def read_lora(self, file: Path) -> Layout:
        return self._lora_reader.layout(file)

    def load_lora(self, file: Path) -> "Lora":
        return self._lora_reader.load(file)

    def lora_changes(self, name: str, transformer: str) -> bool:
        """Return whether a LoRA is for this transformer."""
        return self.boundary is None or self.lora(name).noise in ("both", TRANSFORMER_NOISE[transformer])

    @cached_property
    def fingerprint(self) -> str:
        return self.fingerprint_with({})

    def networks_of(self, stage: str) -> tuple[str, ...]:
        """Return the parts with weights that a stage loads."""
        return tuple(name for name in self.parts_of(stage) if self.has_weights(name))

    def has_weights(self, name: str) -> bool:
        return config_of(Path(name)).name == NETWORK_CONFIG_FILE

    def parts_of(self, stage: str) -> tuple[str, ...]:
        """Return the parts that a stage loads, those of its first kind first."""
        if self.options.split and stage in STAGE_TRANSFORMERS:
            return (STAGE_TRANSFORMERS[stage],)
        return tuple(name for kind in super().networks_of(stage) for name in (*self.parts, *self.components) if name.startswith(kind))

    def has_part(self, name: str) -> bool:
        return name in self.parts

    def class_of(self, name: str) -> Part:
        return self.parts[name]

    def extension_of(self, name: str) -> "SparseLayers | None":
        if self.sparse is None or name not in TRANSFORMER_NOISE:
            return None
        from aiprod_components.architectures.diffusers.sparse_layers import SparseLayers

        return SparseLayers(self.sparse, str(self.single_file(name) or self.part(name)), required=bool(self.options.sparsity))

    def outline(self, name: str) -> "nn.Module":
        network = super().outline(name)
        if (layers := self.extension_of(name)) is not None:
            layers.add_to_outline(network, self._stored_names(name))
        return network

    def _stored_names(self, name: str) -> Collection[str] | None:
        """Return the names of a part's tensors. None: its weights are not fetched yet, or are GGUF."""
        if (file := self.single_file(name)) is not None:
            return None if is_named(file) or self.is_gguf(name) else open_weights(Path(file)).entries
        with suppress(CheckpointError):
            return shapes_of(self.part(name))
        return None

    def describe(self, name: str, folder: Path | None) -> NetworkDescription:
        described = super().describe(name, folder)
        return described._replace(shapes=described.shapes and self._with_added_names(described.shapes))

    def _with_added_names(self, shapes: Shapes) -> Shapes:
        return shapes if self.sparse is None else self.sparse.tensors_to_load(shapes)

    def dtype_of(self, name: str) -> "torch.dtype":
        """Return the dtype in which a part computes."""
        import torch

        return torch.float32 if name == "vae" and self.kind.has_float32_vae else self.options.dtype


def make(name: str, weights: str, options: DiffusersOptions) -> Family:
    """Make the family `name` of a folder. Raises CheckpointError when it cannot be served, naming the file responsible and the way out."""
    check_packages(f"model {name}")
    folder, hub = open_folder(weights)
    with checkpoint_errors(folder):
        index = _read_index(folder)
        kind = _kind_of(index, folder)
        parts = _parts_of(index, folder)
        family = describe_model(name, kind, folder, parts=parts, options=options)
        family = replace(family, hub=hub, boundary=index.get("boundary_ratio"))
        if options.split and not family.can_split:
            raise ConfigError(f"split needs two transformers, as Wan 2.2 A14B has, and {name} has one; leave it out")
        _check_parts(family)
        check_single_files(family)
        return _with_configs(family)


def _read_index(folder: Path) -> Config:
    if folder.suffix == GGUF or folder.is_file():
        raise CheckpointError(f"{folder} is a single file; name the whole model as weights, and this file as its transformer")
    if not is_file(folder / INDEX):
        what = "has no" if folder.is_dir() else "does not exist, and so has no"
        raise CheckpointError(f"{folder} {what} {INDEX}; name a folder in the layout of diffusers, as `hf download` fetches it")
    return read_json(folder / INDEX)


def _kind_of(index: Config, folder: Path) -> ModelKind:
    """Return the row of a folder's model. Raises CheckpointError for an index that names no class."""
    if (kind := find_kind(folder, index)) is not None:
        return kind
    name = index.get("_class_name")
    if not isinstance(name, str | list):
        raise CheckpointError(f"{folder / INDEX} names no pipeline in _class_name", hint=repair_hint(folder / INDEX))
    if not isinstance(name, str):
        raise CheckpointError(f"{folder / INDEX} names code of its own ({name}), which is never run; name a folder of a known pipeline")
    raise CheckpointError(
        f"{folder / INDEX} has {name[:80]!r} as its pipeline, which does not fit this model", hint=repair_hint(folder / INDEX)
    )


def _parts_of(index: Config, folder: Path) -> dict[str, Part]:
    """Return the parts that a folder has. Raises CheckpointError for those with code of their own."""
    parts: dict[str, Part] = {}
    for name, named in index.items():
        if name.startswith("_") or not isinstance(named, list) or named[:1] == [None]:
            continue
        if len(named) != 2 or named[0] not in LIBRARIES or not isinstance(named[1], str):
            raise CheckpointError(
                f"{folder / INDEX} has {name} from {str(named)[:80]}, and code is only taken from {' and '.join(LIBRARIES)}; "
                "fetch the model's folder in the layout of diffusers, or list the class in a plugin (docs/extending/plugins.md)"
            )
        parts[name] = (named[0], named[1])
    return parts


def _check_parts(family: DiffusersFamily) -> None:
    """Raise CheckpointError that names all parts which are missing or damaged."""
    folder = family.folder
    errors = list[str]()
    if not family.networks_of("denoiser"):
        raise CheckpointError(f"{folder / INDEX} names no transformer", hint=repair_hint(folder / INDEX))
    if unknown := {family.parts[name][1] for name in TRANSFORMER_NOISE if name in family.parts} - TRANSFORMER_LAYOUTS.keys():
        raise CheckpointError(f"{folder / INDEX} has a {min(unknown)[:80]} as transformer, which is not served; fetch the official folder")
    for name in family.parts:
        try:
            if not is_dir(folder / name):
                raise CheckpointError(f"{folder} has no folder {name}, which {INDEX} names; fetch it as well")
            refuse_code(config := config_of(folder / name))
            if config.name == NETWORK_CONFIG_FILE and not family.is_deferred(name):
                check_weights(folder / name)
        except CheckpointError as error:
            errors.append(error.message)
    if errors:
        way_out = "of a gated model you get all files after accepting its terms on its page, and `hf auth login`"
        raise CheckpointError(f"{'; '.join(errors)} ({way_out})")


def _with_configs(family: DiffusersFamily) -> DiffusersFamily:
    """Add what the configs of a folder's parts say."""
    configs = {name: read_json(config_of(family.folder / name)) for name in family.parts if not name.startswith("tokenizer")}
    if (licence := licence_of(family.folder)) != UNKNOWN_LICENCE:
        family = replace(family, licence=licence)
    if (scale := configs.get("guider", {}).get("guidance_scale")) is not None:
        family = replace(family, sampling=replace(family.sampling, guidance=Guidance(scale=scale)))
    if (transformer := configs.get(TRANSFORMER, {})).get("use_learned_positional_embeddings"):
        height, width = (COGVIDEOX_VAE_COMPRESSION * transformer[f"sample_{side}"] for side in ("height", "width"))
        family = replace(family, video=replace(family.video, height=height, width=width), has_one_size=True)
    if transformer.get("patch_size_t") and "sample_width" in transformer:  # CogVideoX 1.5 cuts its positions out of a table of this size
        family = replace(
            family,
            largest_size=(
                COGVIDEOX_VAE_COMPRESSION * transformer["sample_width"],
                COGVIDEOX_VAE_COMPRESSION * transformer["sample_height"],
            ),
        )
    if configs.get("scheduler", {}).get("shift_terminal"):  # it stretches the levels between the first and the last
        family = replace(family, limits=replace(family.limits, min_steps=2))
    heads = [configs[name].get("num_attention_heads") for name in TRANSFORMER_NOISE if name in configs]
    family = replace(family, heads=math.gcd(*(each for each in heads if isinstance(each, int))))
    family = replace(family, sparse=_sparse_attention(family, transformer))
    return replace(family, own_shift=configs.get("scheduler", {}).get("flow_shift"), blocks=transformer.get("num_layers", 0))


def _sparse_attention(family: DiffusersFamily, transformer: Config) -> SparseConfig | None:
    """Return the attention of a family with this transformer's config. Raises ConfigError and CheckpointError."""
    published = family.kind.sparse
    chosen = family.options.sparsity
    if published is None:
        if chosen and family.kind.pipeline not in (WAN, WAN_IMAGE):
            raise ConfigError(f"sparsity is for Wans that are trained for it, and {family.name} is {family.kind.title}; leave it out")
        return SparseConfig(VSA, chosen) if chosen else None  # nothing in the configs of such a model tells of its gates
    if chosen is not None:
        return replace(published, sparsity=chosen)
    if (density := transformer.get("sla_topk")) is None:
        return published
    if type(density) not in (int, float) or not 0 < density < 1:
        file = config_of(family.folder / TRANSFORMER)
        raise CheckpointError(
            f"{file} has sla_topk {str(density)[:80]}, which is no share between 0 and 1", hint=f"{repair_hint(file)}, or set sparsity"
        )
    return replace(published, sparsity=1 - density)


def describe_model(
    name: str,
    kind: ModelKind,
    folder: Path = Path("absent"),
    *,
    parts: Mapping[str, Part] = NO_PARTS,
    options: DiffusersOptions = DEFAULT_OPTIONS,
) -> DiffusersFamily:
    """Describe a model of a kind. Without a folder requests can be planned, but not run."""
    call = {**kind.call_defaults, **kind.request_defaults}
    video = VideoShape(call.get("num_frames", 1), call["height"], call["width"], kind.frame_rate)
    family = DiffusersFamily(
        name=name,
        title=f"{kind.title}: {title_of(folder)}, {options.precision}",
        licence=kind.licence,
        grid=kind.grid,
        limits=Limits(
            max_frames=kind.max_frames,
            min_side=2 * kind.grid.space,
            max_side=2 * math.isqrt(kind.max_pixels) // kind.grid.space * kind.grid.space,
            max_pixels=kind.max_pixels,
            max_steps=100,
            max_prompt_bytes=4000,
            min_frames=kind.min_frames,
            min_steps=kind.min_steps,
        ),
        sampling=SamplingDefaults(
            num_inference_steps=call["num_inference_steps"],
            guidance=Guidance(scale=call.get(kind.scale_argument, 1.0) + 1 - kind.unguided_scale),
            negative_prompt=call.get("negative_prompt", ""),
        ),
        video=video,
        weights=folder,
        frame_rates=(kind.frame_rate,) if kind.max_frames > 1 else (),
        kind=kind,
        options=options,
        parts=parts,
    )
    return family.chained_by_frames(overlap=kind.given_latents)


def _published_tables(title: str, call: Sample, *, blocks: int) -> tuple[Magnitudes, ...]:
    """Return MagCache's published tables for a call to a Wan with this `ModelKind.title` and this number of transformer blocks.

    For Wan 2.2 A14B text-to-video, the authors' code retains one more pass of the second transformer than their fraction of 0.4,
    so that file says 0.43.
    """
    size = "14b" if blocks >= BLOCKS_OF_14B else "1.3b"
    is_720p = call.video.height * call.video.width > MAX_480P_PIXELS
    names = {
        "Wan 2.1": f"wan2.1-t2v-{size}",
        "Wan 2.1, image-to-video": "wan2.1-i2v-720p" if is_720p else "wan2.1-i2v-480p",
        "Wan VACE": f"wan2.1-vace-{size}",
        "Wan 2.2 5B": "wan2.2-t2v-5b" if call.first_frame is None else "wan2.2-i2v-5b",
        "Wan 2.2 A14B": "wan2.2-t2v-a14b",
        "Wan 2.2 A14B, image-to-video": "wan2.2-i2v-a14b",
    }
    return shipped_tables(MAGNITUDES_FOLDER / f"{names[title]}.json") if title in names else ()
