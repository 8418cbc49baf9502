"""Describe an AIPROD v2 model and load its networks. Its folder has NAME.safetensors and NAME.json for each network."""

from collections.abc import Mapping
from dataclasses import asdict, dataclass, replace
from functools import cached_property
from pathlib import Path
from typing import TYPE_CHECKING

from aiprod_components.architectures.aiprod import ARCHITECTURE
from aiprod_components.architectures.aiprod.options import BackboneOptions
from aiprod_components.calls import Denoise, Sample
from aiprod_components.errors import CheckpointError
from aiprod_components.families.base import Family
from aiprod_components.families.components import Component, NetworkDescription
from aiprod_components.families.fingerprint import files_below, files_in, fingerprint_of, sampled_digest
from aiprod_components.families.magnitudes import Magnitudes, shipped_tables
from aiprod_components.families.model_file import FAMILY
from aiprod_components.families.options import AUTO
from aiprod_components.families.outlined import OutlinedLoras
from aiprod_components.files.presence import is_dir, is_file
from aiprod_components.hub.repositories import fetch_folder
from aiprod_components.lora.description import Shapes, changeable_layers
from aiprod_components.lora.trained import key_of_weights
from aiprod_components.miniature import SHIPPED_WEIGHTS
from aiprod_components.models.configs import shapes_in
from aiprod_components.models.text.token_counts import locate_tokenizer
from aiprod_components.models.tiny_decoder_file import TinyLatents

if TYPE_CHECKING:
    from torch import nn

    from aiprod_components.models.checkpoint import SelectLayers

MINIATURE = "miniature"
# The full-size backbone's size in FP8, as a fraction of its size in BF16. Layers outside the blocks stay in FP32.
BACKBONE_FLOAT8_FRACTION = 0.52
TOKENIZER_ENDINGS = (".json", ".model", ".txt")  # extensions of a tokenizer's files; its folder may also hold weights, such as mT5's


@dataclass(frozen=True, kw_only=True)
class AiprodFamily(Family):
    """An AIPROD v2 model.

    `components` maps each network's name to its config class, and to the config that is used if it gets random weights.
    """

    architecture = ARCHITECTURE

    options: BackboneOptions
    components: Mapping[str, Component]
    is_miniature: bool = False
    trained_magnitudes: tuple[Magnitudes, ...] = ()  # MagCache calibration tables that training left in the model's folder

    @property
    def unsupported_fields(self) -> Mapping[str, str]:
        """The request fields that this model does not support, each with its error message."""
        # `modality_direction` chooses which direction of audio-video attention is guided.
        # This model's attention has only one direction, so there is nothing to choose.
        return {"modality_direction": f"in {self.name} only one of audio and video follows the other; leave it out"}

    @property
    def float8_fractions(self) -> Mapping[str, float]:
        """The size of each stage's weights in FP8, as a fraction of their size in BF16."""
        return dict.fromkeys(("denoiser", "refiner"), BACKBONE_FLOAT8_FRACTION)

    @property
    def tiny_decoder_format(self) -> TinyLatents:
        """The latent format that a tiny decoder for this model must accept."""
        return TinyLatents(self.grid)

    @property
    def lora_family(self) -> str:
        """The family name that LoRAs for this model carry."""
        return MINIATURE if self.is_miniature else FAMILY

    @cached_property
    def lora_keys(self) -> tuple[str, ...]:
        """The keys by which a LoRA is matched to this model.

        A trained model is identified only by a hash of its denoiser's weights, because another model of the same name
        has different latents.
        """
        denoiser = self.weights and self.weights / "denoiser.safetensors"
        if self.is_miniature or denoiser is None or not is_file(denoiser):
            return super().lora_keys
        return (key_of_weights(sampled_digest(denoiser)),)

    def shipped_magnitudes(self, call: Denoise | Sample) -> tuple[Magnitudes, ...]:
        """Return the MagCache calibration tables that come with the model."""
        return shipped_tables(SHIPPED_WEIGHTS.with_name("magnitudes.json")) if self.weights == SHIPPED_WEIGHTS else self.trained_magnitudes

    def without_reward(self) -> Family:
        return replace(self, reward=None, components={name: part for name, part in self.components.items() if name != "reward"})

    def networks_of(self, stage: str) -> tuple[str, ...]:
        own = ("reward",) if stage == "reward" and self.reward is None else ()
        return (*own, *super().networks_of(stage))

    def has(self, name: str) -> bool:
        return name in self.components and self.components[name].exists(name, self.folder_of(name))

    def describe(self, name: str, folder: Path | None) -> NetworkDescription:
        return self.components[name].describe(name, folder)

    def load(self, name: str, *, bfloat16_layers: "SelectLayers | None" = None) -> "nn.Module":
        return self.components[name].load(name, self.folder_of(name), bfloat16_layers=bfloat16_layers)

    def changeable_shapes(self, name: str) -> Shapes:
        if (folder := self.folder_of(name)) is None:
            from aiprod_components.models.aiprod_v2.builder import lora_target_shapes

            return lora_target_shapes(self.components[name].config)
        return changeable_layers(shapes_in(folder / f"{name}.safetensors")) if self.has(name) else {}

    @cached_property
    def text_window(self) -> tuple[str, int] | None:
        try:
            config = self.describe("text_encoder", self.folder_of("text_encoder")).config
        except CheckpointError:  # raised again when the stage loads the text encoder
            return None
        return str(fetch_folder(self._tokenizer(), with_weights=False)), config["max_tokens"]

    @cached_property
    def fingerprint(self) -> str:
        """Hash everything that results depend on: weights, the prompt enhancer, these tables, the code and its packages."""
        tables = {name: getattr(self, name) for name in ("limits", "sampling", "chaining", "grid", "video", "options")}
        networks = {name: (part.config_class.__name__, part.config and asdict(part.config)) for name, part in self.components.items()}
        return fingerprint_of(
            {
                "name": self.name,
                "attention_blocks": self.attention_blocks,
                "watermark": self.describe_watermark(),
                "encoding": asdict(self.encoding),
                "networks": networks,
            }
            | {"fetched": self.hash_helpers()}
            | {name: asdict(table) for name, table in tables.items()},
            [
                *self._weight_files().items(),
                *files_below("tokenizer", self._tokenizer_folder(), *TOKENIZER_ENDINGS),
            ],
        )

    def hashed_files(self) -> list[Path]:
        tokenizer = files_below("tokenizer", self._tokenizer_folder(), *TOKENIZER_ENDINGS)
        return [*super().hashed_files(), *self._weight_files().values(), *(file for _, file in tokenizer)]

    def _weight_files(self) -> dict[str, Path]:
        weights = dict(files_in("weights", self.weights, "*.safetensors", "*.json"))
        for name, folder in self.replaced_folders.items():  # by content: the same files in another folder are the same weights
            weights |= files_in("weights", folder, f"{name}.safetensors", f"{name}.json")
        return weights

    def _tokenizer_folder(self) -> Path | None:
        """Return the folder that the text encoder's config names as tokenizer. None: it reads bytes, or names a commit on the hub."""
        if self.text_window is None:
            return None
        tokenizer = Path(self._tokenizer())
        return tokenizer if is_dir(tokenizer) else None

    def _tokenizer(self) -> str:
        folder = self.folder_of("text_encoder")
        return locate_tokenizer(self.describe("text_encoder", folder).config["tokenizer"], folder)


class OutlinedFamily(OutlinedLoras, AiprodFamily):
    """The family on the meta device."""

    def load(self, name: str, *, bfloat16_layers: "SelectLayers | None" = None) -> "nn.Module":
        return self.components[name].outline(name, self.folder_of(name))


def outline(family: AiprodFamily) -> Family:
    return family.recast(OutlinedFamily, options=replace(family.options, compile=False, attention=AUTO))
