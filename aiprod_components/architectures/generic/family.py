"""Build the family of a diffusers folder whose pipeline no architecture is tuned for."""

import re
from collections.abc import Mapping
from dataclasses import dataclass
from functools import cached_property
from pathlib import Path
from typing import TYPE_CHECKING

from aiprod_components.architectures.generic import ARCHITECTURE
from aiprod_components.architectures.generic.description import DENOISING_PARTS, ClassName, Description, Index
from aiprod_components.architectures.generic.description_process import describe
from aiprod_components.architectures.generic.options import GenericOptions
from aiprod_components.architectures.hf.family import FolderFamily, check_packages
from aiprod_components.architectures.hf.folder import check_weights, licence_of, read_json, refuse_code
from aiprod_components.architectures.hf.hub_folder import INDEX, open_folder, title_of
from aiprod_components.architectures.hf.lora_reader import LibraryLoraReader
from aiprod_components.architectures.hf.plugin_classes import PLUGIN_LIBRARY, parts_in
from aiprod_components.calls import TYPICAL_SAMPLER_STEPS, Guidance
from aiprod_components.errors import CheckpointError, checkpoint_errors
from aiprod_components.families.base import Family, Limits, SamplingDefaults
from aiprod_components.families.signature import Signature
from aiprod_components.files.presence import is_dir, list_matches
from aiprod_components.lora.headers import Layout, Shapes
from aiprod_components.models.text.token_counts import has_readable_tokenizer
from aiprod_components.plugins import Plugins

if TYPE_CHECKING:
    import torch

    from aiprod_components.lora.files import Lora

MEDIA_FIELDS = ("image", "last_frame", "reference_images", "reference_video", "reference_videos", "mask_video")
OFFLOADED_PARTS = ("text_encoder", *DENOISING_PARTS)  # name prefixes of the networks that `offload: group` keeps in RAM
FLOAT32_VAE = ("diffusers", "AutoencoderKLWan")  # diffusers' manual loads this one in FP32, whatever the other networks have
IDENTIFIER = re.compile(r"[A-Za-z]\w*")
# Generous limits, since the model's are unknown. They keep a typo in a request from costing hours.
MAX_FRAMES = 1025
MAX_PIXELS = 1920 * 1088
MAX_STEPS = 200


@dataclass(frozen=True, kw_only=True)
class GenericFamily(FolderFamily):
    """A model whose pipeline runs as it is."""

    architecture = ARCHITECTURE

    options: GenericOptions
    index: Index
    description: Description

    @property
    def signature(self) -> Signature:
        return self.description.signature

    @property
    def unsupported_fields(self) -> Mapping[str, str]:
        absent = [field for field in MEDIA_FIELDS if not self.signature.filled_by(field)]
        absent += ["first_frame_model"] if "image" in absent else []
        absent += [] if "prompt" in self.signature.common else ["enhance_prompt"]
        reasons = dict.fromkeys((*absent, "image_strength", "reference_strength"), f"runs {self.signature.title}, which has no use for it")
        if self.lora_network is None:
            reasons["loras"] = "takes no LoRAs, since it has not exactly one transformer or UNet"
        return {field: f"{self.name} {reason}; leave it out" for field, reason in reasons.items()}

    @property
    def required_fields(self) -> frozenset[str]:
        return frozenset(each.field for each in self.signature.media if each.is_required)

    @property
    def max_references(self) -> Mapping[str, int]:
        return {}  # the pipeline's own checks decide

    def networks_of(self, stage: str) -> tuple[str, ...]:
        """Return the networks that a stage loads. The denoiser has the VAE too, since a pipeline may encode with it."""
        described = self.description
        rest = (name for name in described.networks if name not in described.text_encoders)
        networks = {
            "text_encoder": described.text_encoders,
            "denoiser": tuple(sorted(rest, key=lambda name: (not name.startswith(DENOISING_PARTS), name))),
            "vae_decoder": () if described.decoding is None else ("vae",),
        }
        return networks.get(stage, ())

    def has_part(self, name: str) -> bool:
        return name in self.index.parts

    def class_of(self, name: str) -> ClassName:
        return self.index.parts[name]

    def dtype_of(self, name: str) -> "torch.dtype":
        import torch

        return torch.float32 if self.index.parts[name] == FLOAT32_VAE else self.options.dtype

    def count_weights(self, name: str) -> int:
        return self.description.networks[name]

    @property
    def offload_fractions(self) -> Mapping[str, float]:
        """The usual fractions, but the denoiser's other networks stay on the GPU whole."""
        usual = super().offload_fractions
        sizes = {name: self.count_weights(name) for name in self.networks_of("denoiser")}
        resident = sum(size * (usual["denoiser"] if name.startswith(OFFLOADED_PARTS) else 1) for name, size in sizes.items())
        return {**usual, "denoiser": resident / (sum(sizes.values()) or 1)}

    @cached_property
    def text_window(self) -> tuple[str, int] | None:
        tokenizer = self.part("tokenizer")
        tokens = self.description.max_tokens
        return (str(tokenizer), tokens) if tokens and has_readable_tokenizer(tokenizer) else None

    @property
    def lora_network(self) -> str | None:
        """The network that LoRAs change. None: there is none, or a LoRA would not say which of several it is for."""
        names = [name for name in self.description.networks if name.startswith(DENOISING_PARTS)]
        return names[0] if len(names) == 1 else None

    @cached_property
    def _lora_reader(self) -> LibraryLoraReader:
        shapes = {} if self.lora_network is None else self.shapes(self.lora_network)
        known = {key.removesuffix(".weight"): shape for key, shape in shapes.items() if not key.endswith(".bias")}
        return LibraryLoraReader(known, self.description.lora_loader)

    def changeable_shapes(self, name: str) -> Shapes:
        return self._lora_reader.layer_shapes

    def read_lora(self, file: Path) -> Layout:
        return self._lora_reader.layout(file)

    def load_lora(self, file: Path) -> "Lora":
        return self._lora_reader.load(file)

    @cached_property
    def fingerprint(self) -> str:
        return self.fingerprint_with({})


def make(name: str, weights: str, options: GenericOptions, plugins: Plugins) -> Family:
    """Make the family `name` of a folder. Raises CheckpointError when it cannot be served, naming the file responsible and the way out."""
    check_packages(f"model {name}")
    folder, hub = open_folder(weights)
    with checkpoint_errors(folder):
        index = _read_index(folder, plugins)
        described = describe(folder, index)
        for network in described.networks if hub is None else ():
            check_weights(folder / network)
        licence = licence_of(folder)
    video = described.video
    return GenericFamily(
        name=name,
        title=f"{described.signature.title}: {title_of(folder)}, {options.precision}",
        licence=licence,
        grid=described.grid,
        limits=Limits(
            max_frames=max(MAX_FRAMES, video.num_frames),
            min_side=min(2 * described.grid.space, video.height, video.width),
            max_side=max(4096, video.height, video.width),
            max_pixels=max(MAX_PIXELS, video.height * video.width),
            max_steps=MAX_STEPS,
            max_prompt_bytes=4000,
        ),
        sampling=SamplingDefaults(TYPICAL_SAMPLER_STEPS, Guidance()),  # requests get the signature's defaults instead
        video=video,
        weights=folder,
        hub=hub,
        components={},
        options=options,
        index=index,
        description=described,
        warning=_describe_path(described),
    )


def _describe_path(described: Description) -> str:
    """Tell the operator what a model on the generic path lacks."""
    has_text = any(name.startswith("text_encoder") for name in described.networks)
    inside = ["encodes prompts"] * (has_text and not described.text_encoders) + ["decodes frames"] * (described.decoding is None)
    lacks = "without previews, drafts, batching, step skipping, several GPUs for one video, or checkpoints while it samples"
    also = f", and its denoiser also {' and '.join(inside)}" if inside else ""
    if unfilled := described.signature.unfilled_media:
        also += f"; no field sends its {', '.join(unfilled)}"
    return f"{described.signature.title} is not tuned, so it takes the generic path: it runs {lacks}{also} (docs/models/any-pipeline.md)"


def _read_index(folder: Path, plugins: Plugins) -> Index:
    """Read which classes a folder names. Raises CheckpointError for code of its own, and for a missing part."""
    file = folder / INDEX
    index = read_json(file)

    def find(role: str, entry: list[object]) -> ClassName:
        match entry:
            case [str(), str(name)] if (owner := plugins.owner_of("class", name)) is not None:
                return PLUGIN_LIBRARY + owner, name
            case [str(library), str(name)] if IDENTIFIER.fullmatch(library) and IDENTIFIER.fullmatch(name):
                return library, name
            case _:
                problem = f"{file} has {role} from {str(entry)[:80]}, and code is only taken from diffusers and transformers"
                raise CheckpointError(problem, hint="list the class in a plugin, and name that (docs/extending/plugins.md)")

    pipeline = find("its pipeline", ["diffusers", index.get("_class_name")])
    parts = {name: find(name, entry) for name, entry in parts_in(index).items()}
    for name in parts:
        if not IDENTIFIER.fullmatch(name) or not is_dir(folder / name):
            raise CheckpointError(f"{folder} has no folder {name[:80]}, which {INDEX} names; fetch it as well")
        for config in sorted(list_matches(folder / name, "*config.json")):
            refuse_code(config)
    settings = {name: value for name, value in index.items() if not name.startswith("_") and name not in parts and value != [None, None]}
    return Index(pipeline, parts, settings)
