"""Find a family's LoRAs by name, and describe and read their files. The files may change while the server runs."""

from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from contextvars import ContextVar
from dataclasses import replace
from functools import cached_property
from pathlib import Path
from typing import TYPE_CHECKING, Any, ClassVar

from aiprod_components.errors import InvalidRequestError
from aiprod_components.families.architecture import Architecture
from aiprod_components.hub.repositories import HubName, repository_of
from aiprod_components.lora.description import LORA_STAGES, LoraFile, Shapes, by_control, describe_lora, stamp_of, with_noise_range
from aiprod_components.lora.headers import Layout, read_layout
from aiprod_components.lora.layers import LayerNames
from aiprod_components.lora.trained import LoraRun, find_run, key_of_weights, published_loras, version_named

if TYPE_CHECKING:
    from aiprod_components.lora.files import Lora

# The cache of `listing_loras_once`. It maps id(family) to the family and its LoRAs by name. Holding the family keeps
# Python from reusing its id for another object.
_listed = ContextVar[dict[int, tuple["LoraLookup", dict[str, LoraFile]]]]("listed")


@contextmanager
def listing_loras_once() -> Iterator[None]:
    """Cache each family's list of LoRAs inside the block. Planning asks for that list often, and each listing checks every file."""
    token = _listed.set(_listed.get({}))  # a nested block shares the outer block's cache
    try:
        yield
    finally:
        _listed.reset(token)


class LoraLookup:
    """The base class of `Family` that finds and reads its LoRAs."""

    architecture: ClassVar[Architecture[Any]]
    name: str
    weights: Path | None  # the folder of the model's weights, if it has one
    lora_folder: Path | None  # a folder with further LoRAs
    hub_names: Mapping[Path, HubName]  # for each local path of a file or folder from the Hugging Face Hub, its name on the Hub

    @property
    def lora_files(self) -> dict[str, Path]:
        raise NotImplementedError

    @property
    def lora_family(self) -> str:
        """The family name that training writes into the file header of a LoRA for this model."""
        return self.name

    @cached_property
    def lora_keys(self) -> tuple[str, ...]:
        """The keys under which the LoRAs that were trained for this model are stored on this machine.

        The first key is the model's name. The second is a hash of the repository or folder of its weights, if it has any.
        """
        if self.weights is None:
            return (self.name,)
        source = repository_of(self.weights) or str(self.weights.resolve())
        return self.name, key_of_weights(source)

    @cached_property
    def lora_run(self) -> LoraRun | None:
        """The training run that `lora_folder` belongs to, if any. That run's LoRA name then refers only to a file in `lora_folder`."""
        return None if self.lora_folder is None else find_run(self.lora_folder)

    @property
    def trained_lora_files(self) -> dict[str, Path]:
        """The newest version of each LoRA that was trained for this model on this machine."""
        return published_loras(self.name, *self.lora_keys)

    @property
    def loras(self) -> dict[str, LoraFile]:
        """All LoRAs by name, including incompatible ones. Files may be added, changed and removed while the family is served.

        A LoRA for several controls is listed once for each. A trained LoRA whose name is taken is listed under the name
        of its version.
        """
        listed = _listed.get({})
        if id(self) not in listed:
            given = self._describe_loras(self.lora_files)
            trained = self._describe_loras(self.trained_lora_files)
            of_run = () if self.lora_run is None else (self.lora_run.name, *self.lora_run.halves)
            free = {name: lora for name, lora in trained.items() if name not in of_run}
            versions = {lora.name: lora for name, lora in trained.items() if name in given or name in of_run}
            listed[id(self)] = self, free | given | versions
        return listed[id(self)][1]

    def trained_version_hint(self, name: str) -> str:
        """Return a hint at the version name of a trained LoRA whose plain name is taken, or an empty string."""
        other = next((version for version in self.loras if version.rpartition("@")[0] == name), None)
        return "" if other is None else f"; the one that was trained here is {other!r}"

    def _describe_loras(self, files: Mapping[str, Path]) -> dict[str, LoraFile]:
        stems = frozenset(file.stem for file in files.values())
        described = {name: with_noise_range(self._describe_lora(file), among=stems) for name, file in files.items()}
        return {name: each for stem, lora in described.items() for name, each in by_control(stem, lora).items()}

    def _describe_lora(self, file: Path) -> LoraFile:
        stamp = stamp_of(file)
        if (known := self._described.get(file)) is None or known[0] != stamp or known[1].changing:
            lora = describe_lora(file, family=self.lora_family, weights=self._lora_targets, read_layout=self.read_lora)
            if lora.changing and known is not None and known[1].fault is None:
                lora = replace(known[1], changing=lora.changing)  # so that requests for its control or camera still find it, and wait
            known = self._described[file] = stamp, replace(lora, origin=self.hub_names.get(file))
        return known[1]

    @cached_property
    def _described(self) -> dict[Path, tuple[object, LoraFile]]:
        return {}

    @cached_property
    def _lora_targets(self) -> dict[str, Shapes]:
        return {name: self.changeable_shapes(name) for name in LORA_STAGES if name in self.architecture.stages}

    @cached_property
    def _layer_names(self) -> LayerNames:
        known = {layer: shape for shapes in self._lora_targets.values() for layer, shape in shapes.items()}
        return LayerNames(known, is_low_rank_only=True)  # they are added to the weights

    def changeable_shapes(self, name: str) -> Shapes:
        """Return the shapes of the weights that a LoRA can change in the network `name`, by module."""
        return {}

    def read_lora(self, file: Path) -> Layout:
        """Return what a LoRA's file changes, by the family's names of modules. Raises CheckpointError."""
        return read_layout(file, self._layer_names)

    def load_lora(self, file: Path) -> "Lora":
        """Read a LoRA's tensors, by the same names. Raises CheckpointError."""
        from aiprod_components.lora.files import read_lora

        return read_lora(file, self._layer_names)

    def lora_settings(self, lora: LoraFile, *, is_guided: bool = False) -> Mapping[str, Any]:
        """Return the defaults of requests that name a LoRA. `is_guided`: the request asks for guidance, or for many steps."""
        return lora.settings

    def warn_of_lora(self, lora: LoraFile) -> str | None:
        """Say why a LoRA that fits may be meant for another model, or return None."""
        return None

    def lora(self, name: str) -> LoraFile:
        """Return a LoRA that fits. Raises InvalidRequestError when there is none of that name, or it does not belong to this family."""
        loras = self.loras
        if name not in loras and (version := version_named(name, self.name, *self.lora_keys)) is not None:
            loras = {name: self._describe_lora(version)}
        if name not in loras and self.lora_run is not None and name in (self.lora_run.name, *self.lora_run.halves):
            way_out = f"name the folder of a finished run, or of one step in its checkpoints{self.trained_version_hint(name)}"
            raise InvalidRequestError(f"lora {name!r} is not in {self.lora_folder}; {way_out}", field="loras")
        if name not in loras:
            message = f"lora {name!r} is unknown to {self.name}; there is {', '.join(loras) or 'none'}"
            of_file = "; for a file, give the model its folder by --arg loras=FOLDER, and name it without folder and ending"
            raise InvalidRequestError(message + of_file if name.endswith(".safetensors") else message, field="loras")
        loras[name].check_settled()
        if error := loras[name].fault:
            raise InvalidRequestError(f"lora {name!r} does not belong to {self.name}: {error}", field="loras")
        return loras[name]
