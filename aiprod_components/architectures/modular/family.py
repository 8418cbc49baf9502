"""The family of a modular pipeline: one workflow of a model, as its row describes it."""

import math
import re
from collections.abc import Mapping
from dataclasses import dataclass
from functools import cached_property
from pathlib import Path
from typing import TYPE_CHECKING

from aiprod_components.architectures.hf.family import FolderFamily
from aiprod_components.architectures.hf.folder import describe_config
from aiprod_components.architectures.hf.lora_reader import LibraryLoraReader
from aiprod_components.architectures.hf.single_header import FileForm
from aiprod_components.architectures.modular import ARCHITECTURE
from aiprod_components.architectures.modular.kinds import Kind, Workflow
from aiprod_components.architectures.modular.options import ModularOptions
from aiprod_components.architectures.modular.references import IMAGES, SOUNDS, VIDEOS, References
from aiprod_components.calls.pictures import Pictures
from aiprod_components.errors import CheckpointError, InvalidRequestError
from aiprod_components.families.division import Division
from aiprod_components.models.lora_headers import Layout, Shapes, misfit
from aiprod_components.models.tiny_decoder_file import TinyLatents

if TYPE_CHECKING:
    import torch

    from aiprod_components.models.lora import Lora

GUIDANCE = ("negative_prompt", "guidance_scale", "guidance_scale_2", "guidance_interval", "guidance_reuse_after")
# Fields of requests -> what a model does without them, and the way out.
ABSENT = {
    **dict.fromkeys(GUIDANCE, "was trained to do without guidance; leave it out"),
    **dict.fromkeys(("sampler", "sigmas", "boundary_ratio"), "has its own sampler and schedule; leave it out"),
    **dict.fromkeys(("reference_video", "mask", "mask_video", "show_masked"), "does not edit a video; leave it out"),
    "image_strength": "keeps the picture as it is; leave it out",
}


@dataclass(frozen=True, kw_only=True)
class ModularFamily(FolderFamily):
    """`settings` are the numbers in the folder's index, which blocks read as their config."""

    architecture = ARCHITECTURE

    options: ModularOptions
    kind: Kind
    workflow: Workflow
    settings: Mapping[str, float]

    @property
    def absent_fields(self) -> Mapping[str, str]:
        of_others = {
            field: f"takes it only when it is served with workflow: {name}; leave it out, or name such a model"
            for name, workflow in self.kind.workflows.items()
            for field in workflow.takes
            if field not in self.workflow.takes
        }
        of_none = dict.fromkeys((IMAGES, VIDEOS, SOUNDS), "takes no references; leave them out") if self.kind.references is None else {}
        return {field: f"{self.name} {reason}" for field, reason in (ABSENT | of_none | of_others).items()}

    @property
    def required_fields(self) -> frozenset[str]:
        return frozenset(self.workflow.needs)

    @property
    def most_references(self) -> Mapping[str, int]:
        return {} if self.kind.references is None else self.kind.references.most

    def references_of(self, pictures: Pictures) -> References | None:
        """Return a request's references as the model reads them, or None if it takes none."""
        rules = self.kind.references
        return None if rules is None else References(pictures, rules.with_settings(self.settings), self.grid)

    def check_pictures(self, pictures: Pictures) -> None:
        if IMAGES in self.required_fields and not pictures.references and not pictures.videos:
            lack = "sounds alone are not enough" if pictures.sounds else "there is none"
            raise InvalidRequestError(f"{self.name} needs a picture or a video, and {lack}; send {IMAGES} or {VIDEOS}", field=IMAGES)
        if references := self.references_of(pictures):
            references.check(most_tokens=self.options.max_reference_tokens)

    def picture_tokens(self, pictures: Pictures) -> int:
        references = self.references_of(pictures)
        return self._frame_tokens(pictures) + (references.latent_tokens if references else 0)

    def seen_tokens(self, pictures: Pictures) -> int:
        references = self.references_of(pictures)
        return self._frame_tokens(pictures) + (references.seen_tokens if references else 0)

    def _frame_tokens(self, pictures: Pictures) -> int:
        _, _, height, width = self.grid.shape_of(pictures.video)
        return pictures.frame_count * height * width

    @property
    def can_skip_passes(self) -> bool:
        return self.kind.tuning is not None

    @property
    def tiny_latents(self) -> TinyLatents | None:
        return self.kind.tiny_latents

    @property
    def division(self) -> Division:
        (transformer,) = self.networks_of("denoiser")
        return Division(heads=describe_config(self.part(transformer)).get("num_attention_heads", 0))

    def sharing_fault(self, stage: str) -> str | None:
        if stage == "denoiser" and self.kind.tuning is None:
            return f"ranks cannot divide the tokens of {self.kind.title}; leave placement_group_bundles out"
        return super().sharing_fault(stage)

    @property
    def float8_shares(self) -> Mapping[str, float]:
        shares = self.kind.float8_shares.items()
        return {stage: share for stage, share in shares if not any(map(self.is_quantized, self.networks_of(stage)))}

    def single_file(self, name: str) -> str | None:
        """Let the option `transformer` replace the workflow's, whatever that is called."""
        is_served = name in self.networks_of("denoiser") and name not in self.replaced
        return super().single_file("transformer" if is_served else name)

    def form_of(self, name: str) -> FileForm | None:
        forms = self.kind.file_forms
        return None if forms is None else forms.load().get(name)

    @cached_property
    def fingerprint(self) -> str:
        return self.fingerprint_with({})

    def networks_of(self, stage: str) -> tuple[str, ...]:
        return self.workflow.networks.get(stage, ())

    def has_part(self, name: str) -> bool:
        return any(name in networks for networks in self.workflow.networks.values())

    def class_of(self, name: str) -> tuple[str, str]:
        return self.kind.networks[name]

    def dtype_of(self, name: str) -> "torch.dtype":
        import torch

        return torch.float32 if name == "audio_vae" else self.options.dtype

    def count_weights(self, name: str) -> int:
        """Count only the weights that a stage keeps."""
        if name not in self.kind.unused:
            return super().count_weights(name)
        unused = re.compile(rf"({self.kind.unused[name]})\.")
        return sum(math.prod(shape) for key, shape in self.shapes(name).items() if not unused.match(key))

    def changeable_shapes(self, name: str) -> Shapes:
        return self._lora_reader.known

    @cached_property
    def _lora_reader(self) -> LibraryLoraReader:
        shapes = self.shapes(self.networks_of("denoiser")[0])
        known = {key.removesuffix(".weight"): shape for key, shape in shapes.items() if not key.endswith(".bias")}
        return LibraryLoraReader(known, self.kind.lora_loader)

    def read_lora(self, file: Path) -> Layout:
        layout = self._lora_reader.layout(file)
        if self.options.transformer is not None and (fault := misfit(layout.shapes, self._lora_reader.known)):
            raise CheckpointError(f"{fault}; if the file in the option transformer is pruned, this LoRA may need an unpruned one")
        return layout

    def load_lora(self, file: Path) -> "Lora":
        return self._lora_reader.load(file)
