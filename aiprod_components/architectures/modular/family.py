"""Define the family of a model that runs as one of diffusers' modular pipelines, with its limits and its networks.

`kinds.py` lists these models. A model has one or more workflows: ways to serve it, each with its own transformer.
For example, MiniMax-H3 has a workflow that takes first and last frames, and a workflow that takes reference media.
A family serves exactly one workflow.
"""

import math
import re
from collections.abc import Mapping
from dataclasses import dataclass
from functools import cached_property
from pathlib import Path
from typing import TYPE_CHECKING, Any

from aiprod_components.architectures.hf.family import FolderFamily
from aiprod_components.architectures.hf.folder import HASHED_ENDINGS, describe_config
from aiprod_components.architectures.hf.lora_reader import LibraryLoraReader
from aiprod_components.architectures.hf.weights.single_header import FileAdapter
from aiprod_components.architectures.modular import ARCHITECTURE
from aiprod_components.architectures.modular.distillation import UNDISTILLED, Distillation
from aiprod_components.architectures.modular.kinds import ModelKind, Workflow
from aiprod_components.architectures.modular.options import INTERLEAVED, ModularOptions
from aiprod_components.architectures.modular.references import AUDIOS_FIELD, IMAGES_FIELD, VIDEOS_FIELD, References
from aiprod_components.calls.images import Images
from aiprod_components.errors import CheckpointError, InvalidRequestError
from aiprod_components.families.components import NetworkDescription
from aiprod_components.families.division import ParallelConfig
from aiprod_components.families.fingerprint import NamedFiles, files_below, fingerprint_of
from aiprod_components.hub.repositories import HubName, fetch_model
from aiprod_components.lora.description import LoraFile
from aiprod_components.lora.headers import Layout, Shapes, find_shape_mismatch
from aiprod_components.models.tiny_decoder_file import TinyLatents

if TYPE_CHECKING:
    import torch
    from torch import nn

    from aiprod_components.architectures.modular.h3_gates import Gates
    from aiprod_components.lora.files import Lora

# The request fields that control guidance.
GUIDANCE_FIELDS = ("negative_prompt", "guidance_scale", "guidance_scale_2", "guidance_interval", "guidance_reuse_after")
# For each request field that these models do not support: the end of the error message, which follows the model's name.
UNSUPPORTED_FIELDS = {
    **dict.fromkeys(GUIDANCE_FIELDS, "was trained to do without guidance; leave it out"),
    **dict.fromkeys(("sampler", "sigmas", "boundary_ratio"), "has its own sampler and schedule; leave it out"),
    **dict.fromkeys(("reference_video", "mask", "mask_video", "show_masked"), "does not edit a video; leave it out"),
    "image_strength": "keeps the image as it is; leave it out",
}
TEXT_PARTS = ("text_encoder", "tokenizer")  # the subfolders of a model that the option `text_model` can supply from elsewhere
FLOAT32_NETWORKS = ("audio_vae", "vocoder")  # the networks that compute in FP32 at every precision


@dataclass(frozen=True, kw_only=True)
class ModularFamily(FolderFamily):
    """A model that is served by a modular pipeline.

    - `kind` is the model's row in the table of `kinds.py`.
    - `settings` are the numeric entries of the model folder's JSON index. The pipeline gets them as its config.
    - `text_folder` holds the text encoder and the tokenizer, if the option `text_model` supplies them.
    - `text_hub` is the Hugging Face repository that `text_folder` comes from, if any.
    - `sparsity` is the fraction of the video's keys that attention skips; 0 means dense attention.
    """

    architecture = ARCHITECTURE

    options: ModularOptions
    kind: ModelKind
    workflow: Workflow
    settings: Mapping[str, float]
    text_folder: Path | None = None
    text_hub: HubName | None = None
    distillation: Distillation = UNDISTILLED
    sparsity: float = 0.0

    @property
    def prompt_form(self) -> str | None:
        """The name of the structured format that this model's prompts should have, if any."""
        return self.kind.prompt_form

    def published_settings(self, pixels: float) -> Mapping[str, Any]:
        """Return the request defaults that the model is published with. Here they do not depend on the frame's `pixels`."""
        return self.distillation.settings

    @property
    def trained_settings(self) -> Mapping[str, float]:
        return self.distillation.settings

    def lora_settings(self, lora: LoraFile, *, is_guided: bool = False) -> Mapping[str, Any]:
        """Return a LoRA's request defaults. A step count in its name, such as "4step", is added if it is within the limits."""
        if lora.few_steps is None or not self.limits.min_steps <= lora.few_steps <= self.limits.max_steps:
            return lora.settings
        return {"num_inference_steps": lora.few_steps, **lora.settings}

    def other_workflow(self, file: Path) -> str | None:
        """Return the workflow that a file's name is for, if that is not the served one."""
        patterns = {name: rf"(?<![a-z])({each.file_pattern})(?![a-z])" for name, each in self.kind.workflows.items() if each.file_pattern}
        named = [name for name, pattern in patterns.items() if re.search(pattern, file.name.lower())]
        return named[0] if len(named) == 1 and self.kind.workflows[named[0]] != self.workflow else None

    def warn_of_lora(self, lora: LoraFile) -> str | None:
        if (other := self.other_workflow(lora.path)) is None:
            return None
        return f"lora {lora.name!r} is, by its name, for the transformer of workflow {other}; name a model that is served with that"

    @property
    def unsupported_fields(self) -> Mapping[str, str]:
        of_others = {
            field: f"takes it only when it is served with workflow: {name}; leave it out, or name such a model"
            for name, workflow in self.kind.workflows.items()
            for field in workflow.takes
            if field not in self.workflow.takes
        }
        untaken = (field for field in (IMAGES_FIELD, VIDEOS_FIELD, AUDIOS_FIELD) if field not in self.max_references)
        of_none = dict.fromkeys(untaken, "takes no such references; leave them out")
        return {
            field: f"{self.name} {reason}"
            for field, reason in (UNSUPPORTED_FIELDS | dict(self.kind.unsupported_fields) | of_none | of_others).items()
        }

    @property
    def required_fields(self) -> frozenset[str]:
        return frozenset(self.workflow.needs)

    @property
    def max_references(self) -> Mapping[str, int]:
        if self.kind.references is not None:
            return self.kind.references.max_by_field
        return {IMAGES_FIELD: self.kind.memory_images} if self.kind.memory_images else {}

    @property
    def crops_references(self) -> bool:
        return self.kind.references is None

    def references_of(self, images: Images) -> References | None:
        """Return a request's references as the model reads them, or None if it takes none."""
        rules = self.kind.references
        return None if rules is None else References(images, rules.with_settings(self.settings), self.grid)

    def check_images(self, images: Images) -> None:
        if IMAGES_FIELD in self.required_fields and not images.references and not images.videos:
            lack = "audio alone is not enough" if images.sounds else "there is none"
            raise InvalidRequestError(
                f"{self.name} needs an image or a video, and {lack}; send {IMAGES_FIELD} or {VIDEOS_FIELD}", field=IMAGES_FIELD
            )
        if references := self.references_of(images):
            references.check(max_tokens=self.options.max_reference_tokens)

    def warn_of_images(self, images: Images) -> list[str]:
        references = self.references_of(images)
        return [] if references is None else list(references.warnings())

    def image_tokens(self, images: Images) -> int:
        references = self.references_of(images)
        if references is None:
            return self._frame_tokens(images, images.frame_count + len(images.references))
        return self._frame_tokens(images, images.frame_count) + references.latent_tokens

    def seen_tokens(self, images: Images) -> int:
        references = self.references_of(images)
        return 0 if references is None else self._frame_tokens(images, images.frame_count) + references.seen_tokens

    def _frame_tokens(self, images: Images, count: int) -> int:
        _, _, height, width = self.grid.shape_of(images.video)
        return count * height * width

    @property
    def can_skip_passes(self) -> bool:
        return self.kind.speedups is not None

    @property
    def tiny_decoder_format(self) -> TinyLatents | None:
        return self.kind.tiny_decoder_format

    @property
    def parallelism(self) -> ParallelConfig:
        (transformer,) = self.networks_of("denoiser")
        return ParallelConfig(heads=describe_config(self.part(transformer)).get("num_attention_heads", 0))

    def sharing_error(self, stage: str) -> str | None:
        if stage in ("denoiser", "vae_decoder") and self.kind.speedups is None:
            work = "tokens" if stage == "denoiser" else "tiles"
            return f"ranks cannot divide the {work} of {self.kind.title}; leave placement_group_bundles out"
        if stage == "denoiser" and self.options.cache:  # ranks that round differently could decide differently
            return "cache and ranks do not go together; leave out cache or placement_group_bundles"
        return super().sharing_error(stage)

    @property
    def float8_fractions(self) -> Mapping[str, float]:
        fractions = self.kind.float8_fractions.items()
        return {stage: fraction for stage, fraction in fractions if not any(map(self.is_quantized, self.networks_of(stage)))}

    @property
    def offload_fractions(self) -> Mapping[str, float]:
        return {**super().offload_fractions, **self.kind.offload_fractions}

    @cached_property
    def precomputed_fraction(self) -> float:
        (name,) = self.networks_of("denoiser")
        if self.kind.precomputed is None or not self.has(name):
            return 0.0
        counts = {key: math.prod(shape) for key, shape in self.shapes(name).items()}
        return sum(count for key, count in counts.items() if self.kind.precomputed in key) / sum(counts.values())

    @cached_property
    def text_window(self) -> tuple[str, int] | None:
        return None if self.kind.text_tokens is None else (str(self.part("tokenizer")), self.kind.text_tokens)

    def _is_apart(self, name: str) -> bool:
        return self.text_folder is not None and name in TEXT_PARTS and name not in self.replaced_folders

    def part(self, name: str) -> Path:
        return self.text_folder if self.text_folder and self._is_apart(name) else super().part(name)

    def hub_of(self, network: str) -> HubName | None:
        return self.text_hub if self._is_apart(network) else super().hub_of(network)

    def describe(self, name: str, folder: Path | None) -> NetworkDescription:
        if self._is_apart(name) and folder == self.folder:
            return NetworkDescription(describe_config(self.part(name)), self.shapes(name))
        return super().describe(name, folder)

    def _fetch(self, hub: HubName, *parts: str) -> None:
        if hub == self.text_hub:
            fetch_model(hub)
        else:
            super()._fetch(hub, *parts)

    def _own_files(self) -> NamedFiles:
        here = self.text_folder if self.text_hub is None else None
        return [*super()._own_files(), *files_below("text_model", here, *HASHED_ENDINGS)]

    def single_file(self, name: str) -> str | None:
        """Let the option `transformer` replace the workflow's, whatever that is called."""
        is_served = name in self.networks_of("denoiser") and name not in self.replaced_folders
        return super().single_file("transformer" if is_served else name)

    def file_adapter_of(self, name: str) -> FileAdapter | None:
        forms = self.kind.file_adapters
        if forms is None:
            return None
        return forms.load()(name, is_interleaved=self.options.qkv_layout == INTERLEAVED, drops_gates=self.options.sparsity == 0)

    def extension_of(self, name: str) -> "Gates | None":
        if not self.kind.has_sparse_versions or name not in self.networks_of("denoiser"):
            return None
        from aiprod_components.architectures.modular.h3_gates import Gates

        return Gates(str(self.single_file(name) or self.part(name)), is_sparse=self.sparsity > 0, may_drop=self.options.sparsity == 0)

    def outline(self, name: str) -> "nn.Module":
        network = super().outline(name)
        if (gates := self.extension_of(name)) is not None:
            gates.add_to(network)
        return network

    def origin_of(self, name: str) -> str:
        read_as = {"qkv_layout": self.options.qkv_layout, "sparsity": self.sparsity} if name in self.networks_of("denoiser") else {}
        return fingerprint_of({"weights": super().origin_of(name), **read_as}, ())

    @cached_property
    def fingerprint(self) -> str:
        return self.fingerprint_with({"text_model": str(self.text_hub), "sparsity": self.sparsity})

    def networks_of(self, stage: str) -> tuple[str, ...]:
        return self.workflow.networks.get(stage, ())

    def has_part(self, name: str) -> bool:
        return any(name in networks for networks in self.workflow.networks.values())

    def class_of(self, name: str) -> tuple[str, str]:
        return self.kind.networks[name]

    def dtype_of(self, name: str) -> "torch.dtype":
        import torch

        return torch.float32 if name in FLOAT32_NETWORKS else self.options.dtype

    def count_weights(self, name: str) -> int:
        """Count only the weights that a stage keeps."""
        if name not in self.kind.unused:
            return super().count_weights(name)
        unused = re.compile(rf"({self.kind.unused[name]})\.")
        return sum(math.prod(shape) for key, shape in self.shapes(name).items() if not unused.match(key))

    def changeable_shapes(self, name: str) -> Shapes:
        return self._lora_reader.layer_shapes

    @cached_property
    def _lora_reader(self) -> LibraryLoraReader:
        shapes = self.shapes(self.networks_of("denoiser")[0])
        known = {key.removesuffix(".weight"): shape for key, shape in shapes.items() if not key.endswith(".bias")}
        return LibraryLoraReader(known, self.kind.lora_loader, self.kind.original_names)

    def read_lora(self, file: Path) -> Layout:
        layout = self._lora_reader.layout(file)
        if self.options.transformer is not None and (error := find_shape_mismatch(layout.shapes, self._lora_reader.layer_shapes)):
            raise CheckpointError(f"{error}; if the file in the option transformer is pruned, this LoRA may need an unpruned one")
        return layout

    def load_lora(self, file: Path) -> "Lora":
        return self._lora_reader.load(file)
