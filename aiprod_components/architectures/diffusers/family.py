"""A family from the folder of a model of diffusers: which model it is, and its parts."""

import math
import re
from collections.abc import Iterator, Mapping
from dataclasses import asdict, dataclass
from functools import cached_property
from pathlib import Path
from typing import TYPE_CHECKING, Any

from aiprod_components.architectures.diffusers import ARCHITECTURE
from aiprod_components.architectures.diffusers.kinds import KINDS, Kind, find_kind
from aiprod_components.architectures.diffusers.loras import lora_factors, lora_shapes
from aiprod_components.architectures.hf.family import FolderFamily, check_packages
from aiprod_components.architectures.hf.folder import (
    GGUF,
    UNKNOWN_LICENCE,
    Config,
    check_weights,
    config_of,
    files_to_hash,
    licence_of,
    read_json,
)
from aiprod_components.architectures.hf.options import ComputeOptions
from aiprod_components.calls import Guidance
from aiprod_components.errors import CheckpointError, checkpoint_errors
from aiprod_components.families.base import Family, Limits, SamplingDefaults
from aiprod_components.families.fingerprint import fingerprint_of, sample_of_file
from aiprod_components.families.loras import Shapes, layers_in
from aiprod_components.values import VideoShape

if TYPE_CHECKING:
    import torch
    from torch import Tensor, nn

LIBRARIES = ("diffusers", "transformers")
INDEX, WEIGHTED = "model_index.json", "config.json"  # which only parts with weights have
# Fields of requests -> what a model does without them, and the way out.
ABSENT = {
    "loras": "is served without LoRAs; leave them out, or fuse them into the weights of its folder",
    "image": "begins with text alone; leave it out, or name a model that takes a picture",
    "first_frame_model": "begins with text alone; leave it out, or name a model that takes a picture",
    "image_strength": "keeps the picture as it is; leave it out",
    "negative_prompt": "reads no negative prompt; say in the prompt what should be there instead",
    "guidance_scale": "was trained to do without guidance; leave it out",
}
# The networks that LoRAs change. Of two, the second denoises what little noise is left.
TRANSFORMER, TRANSFORMER_2 = "transformer", "transformer_2"
NOISE = re.compile(r"(?P<noise>high|low)[ _.-]?noise")  # in the names of LoRAs for one of two transformers
Part = tuple[str, str]  # library and class
NOTHING: Mapping[str, Part] = {}
DEFAULTS = ComputeOptions()


@dataclass(frozen=True, kw_only=True)
class DiffusersFamily(FolderFamily):
    """A model of diffusers from its folder, which is `weights`. `parts` are the folder's, without those that it leaves out."""

    architecture = ARCHITECTURE

    kind: Kind
    parts: Mapping[str, Part]

    @property
    def float8_shares(self) -> Mapping[str, float]:
        return dict(zip(("text_encoder", "denoiser"), self.kind.in_float8, strict=True))

    @property
    def absent_fields(self) -> Mapping[str, str]:
        """What the model has no use for."""
        return {name: f"{self.name} {ABSENT[name]}" for name in self._absent()}

    def changeable_shapes(self, name: str) -> Shapes:
        return self._transformer_shapes

    @cached_property
    def _transformer_shapes(self) -> Shapes:
        return layers_in(self.describe(TRANSFORMER, self.folder_of(TRANSFORMER)).shapes)

    def read_lora(self, file: Path) -> Shapes:
        return lora_shapes(file, loader=self._lora_loader, known=self._transformer_shapes)

    def lora_factors(self, name: str) -> "dict[str, Tensor]":
        """Read the factors of a LoRA as diffusers loads them."""
        return lora_factors(self.lora(name).path, loader=self._lora_loader, known=self._transformer_shapes)

    @property
    def _lora_loader(self) -> str:
        loader = self.kind.pipeline.lora_loader
        assert loader is not None, "requests with LoRAs are refused"
        return loader

    def lora_changes(self, name: str, transformer: str) -> bool:
        """Return whether a LoRA is for this transformer. Where there are two, its name can say for which noise it was trained."""
        named = NOISE.search(name.lower())
        return named is None or TRANSFORMER_2 not in self.parts or (named["noise"] == "low") is (transformer == TRANSFORMER_2)

    def _absent(self) -> Iterator[str]:
        if self.kind.pipeline.lora_loader is None:
            yield "loras"
        yield from ("image", "first_frame_model") if self.kind.with_picture is None else ("image_strength",)
        if self.kind.guidance != "prompts":
            yield "negative_prompt"
        if self.kind.guidance == "none":
            yield "guidance_scale"

    @property
    def required_fields(self) -> frozenset[str]:
        return frozenset(("image",) if self.kind.with_picture == self.kind.pipeline else ())

    @cached_property
    def fingerprint(self) -> str:
        tables: dict[str, Any] = {"options": asdict(self.options), "watermark": self.watermark}
        files = files_to_hash(self.folder, replaced=self.replaced, loras=self.lora_folder, prompt_enhancer=self.prompt_enhancer)
        return fingerprint_of(tables, files, digest=sample_of_file)

    def networks_of(self, stage: str) -> tuple[str, ...]:
        """Return the parts with weights that a stage loads."""
        return tuple(name for name in self.parts_of(stage) if self.has_weights(name))

    def has_weights(self, name: str) -> bool:
        return config_of(Path(name)).name == WEIGHTED

    def parts_of(self, stage: str) -> tuple[str, ...]:
        """Return the parts that a stage loads, those of its first kind first."""
        return tuple(name for kind in super().networks_of(stage) for name in self.parts if name.startswith(kind))

    def has(self, name: str) -> bool:
        return name in self.parts

    def load(self, name: str) -> "nn.Module":
        """Load a part with weights for inference. Raises CheckpointError when they are missing or do not fit."""
        from aiprod_components.architectures.hf.networks import load_network

        return load_network(self.part(name), self.parts[name], dtype=self.dtype_of(name))

    def dtype_of(self, name: str) -> "torch.dtype":
        """Return the dtype in which a part computes."""
        import torch

        return torch.float32 if name == "vae" and self.kind.wide_vae else self.options.dtype


def make(name: str, weights: str, options: ComputeOptions) -> Family:
    """Make the family `name` of a folder. Raises CheckpointError when it cannot be served, naming the file at fault and the way out."""
    check_packages(f"model {name}")
    with checkpoint_errors(folder := Path(weights)):
        index = _read_index(folder)
        kind, parts = _kind_of(index, folder), _parts_of(index, folder)
        _check_parts(folder, parts)
        licence = licence_of(folder)
        scale = read_json(config_of(folder / "guider")).get("guidance_scale") if "guider" in parts else None
    return describe_model(name, kind, folder, parts=parts, options=options, licence=licence, guidance_scale=scale)


def _read_index(folder: Path) -> Config:
    if folder.suffix == GGUF or folder.is_file():
        raise CheckpointError(f"{folder} is a single file; name a folder in the layout of diffusers, which has a {INDEX}")
    if not (folder / INDEX).is_file():
        what = "has no" if folder.is_dir() else "does not exist, and so has no"
        raise CheckpointError(f"{folder} {what} {INDEX}; name a folder in the layout of diffusers, as `hf download` fetches it")
    return read_json(folder / INDEX)


def _kind_of(index: Config, folder: Path) -> Kind:
    """Return the row of a folder's model. Raises CheckpointError for one that is not served."""
    if (kind := find_kind(folder, index)) is not None:
        return kind
    name = index.get("_class_name")
    if str(name).startswith("LTX2"):
        raise CheckpointError(f"{folder / INDEX} is of LTX-2, which has a family of its own; set name: ltx2")
    if not isinstance(name, str):
        raise CheckpointError(f"{folder / INDEX} names code of its own ({name}), which is never run; name a folder of a known pipeline")
    if forms := [kind.where for kind in KINDS if kind.pipeline.name == name]:
        served = " or ".join(", ".join(f"{key}: {value}" for key, value in form.items()) for form in forms)
        raise CheckpointError(f"{folder / INDEX} is of a {name}, of which only those with {served} are served; fetch one of them")
    known = ", ".join(dict.fromkeys(kind.pipeline.name for kind in KINDS))
    raise CheckpointError(f"{folder / INDEX} is of a {name[:80]}, which is not served; those that are: {known}")


def _parts_of(index: Config, folder: Path) -> dict[str, Part]:
    """Return the parts that a folder has. Raises CheckpointError for those with code of their own."""
    parts: dict[str, Part] = {}
    for name, named in index.items():
        if name.startswith("_") or not isinstance(named, list) or named[:1] == [None]:
            continue
        if len(named) != 2 or named[0] not in LIBRARIES or not isinstance(named[1], str):
            raise CheckpointError(
                f"{folder / INDEX} has {name} from {str(named)[:80]}, and code is only taken from {' and '.join(LIBRARIES)}; "
                "fetch the model's folder in the layout of diffusers"
            )
        parts[name] = (named[0], named[1])
    return parts


def _check_parts(folder: Path, parts: Mapping[str, Part]) -> None:
    """Raise CheckpointError that names all parts which are missing or damaged."""
    faults: list[str] = []
    for name in parts:
        try:
            if not (folder / name).is_dir():
                raise CheckpointError(f"{folder} has no folder {name}, which {INDEX} names; fetch it as well")
            _refuse_code(config := config_of(folder / name))
            if config.name == WEIGHTED:
                check_weights(folder / name)
        except CheckpointError as error:
            faults.append(error.message)
    if faults:
        way_out = "of a gated model you get all files after accepting its terms on its page, and `hf auth login`"
        raise CheckpointError(f"{'; '.join(faults)} ({way_out})")


def _refuse_code(file: Path) -> None:
    if code := read_json(file).get("auto_map"):
        raise CheckpointError(f"{file} names code of its own (auto_map: {str(code)[:80]}), which is never run; fetch the official folder")


def describe_model(
    name: str,
    kind: Kind,
    folder: Path = Path("absent"),
    *,
    parts: Mapping[str, Part] = NOTHING,
    options: ComputeOptions = DEFAULTS,
    licence: str = UNKNOWN_LICENCE,
    guidance_scale: float | None = None,
) -> Family:
    """Describe a model of a kind; `guidance_scale` is the folder's own default. Without a folder requests can be planned, but not run."""
    call = kind.call
    video = VideoShape(call.get("num_frames", 1), call["height"], call["width"], kind.frame_rate)
    return DiffusersFamily(
        name=name,
        title=f"{kind.title}: {folder.absolute().name}, {options.precision}",
        licence=kind.licence if licence == UNKNOWN_LICENCE else licence,
        grid=kind.grid,
        limits=Limits(
            max_frames=kind.most_frames,
            min_side=2 * kind.grid.space,
            max_side=2 * math.isqrt(kind.most_pixels) // kind.grid.space * kind.grid.space,
            max_pixels=kind.most_pixels,
            max_steps=100,
            max_prompt_bytes=4000,
            min_frames=kind.least_frames,
        ),
        sampling=SamplingDefaults(
            num_inference_steps=call["num_inference_steps"],
            guidance=Guidance(scale=call[kind.scale] if guidance_scale is None else guidance_scale),
        ),
        video=video,
        weights=folder,
        frame_rates=(kind.frame_rate,) if kind.most_frames > 1 else (),
        kind=kind,
        options=options,
        parts=parts,
    )
