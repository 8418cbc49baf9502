"""Define the base class of families whose weights are a folder in diffusers' layout.

Such a folder has one subfolder for each "part" of the model, such as `vae` or `transformer`.

The diffusers and transformers libraries are imported only when a stage loads a part.
"""

import logging
from collections.abc import Collection, Mapping
from contextlib import suppress
from dataclasses import asdict, dataclass, field
from functools import cached_property
from importlib.util import find_spec
from pathlib import Path
from typing import TYPE_CHECKING, Any

from aiprod_components.architectures.hf.folder import (
    GGUF,
    check_weights,
    describe_config,
    describe_part,
    files_to_hash,
    open_weights,
    shapes_of,
    weight_files,
)
from aiprod_components.architectures.hf.hub_folder import fetch_weights
from aiprod_components.architectures.hf.options import ComputeOptions
from aiprod_components.architectures.hf.weights.single_header import FileAdapter, Header, find_quantized, select_keys
from aiprod_components.errors import CheckpointError, checkpoint_errors
from aiprod_components.extras import install_command
from aiprod_components.families.base import Family
from aiprod_components.families.components import Component, NetworkDescription
from aiprod_components.families.content import NetworkContent
from aiprod_components.families.fingerprint import NamedFiles, fingerprint_of
from aiprod_components.files.digests import digest_of_file, digests_of_files
from aiprod_components.files.file_changes import FileSnapshot
from aiprod_components.files.presence import is_file
from aiprod_components.hub.repositories import HubName, fetch_header, find_name, is_named
from aiprod_components.models.configs import RAFTConfig

if TYPE_CHECKING:
    import torch
    from torch import Tensor, nn

    from aiprod_components.architectures.hf.weights.conversion import Conversion
    from aiprod_components.architectures.hf.weights.weight_sources import Extension

logger = logging.getLogger(__name__)

PACKAGES = ("diffusers", "transformers", "accelerate")  # the optional dependencies that every such model needs


@dataclass(frozen=True, kw_only=True)
class FolderFamily(Family):
    """A model in a diffusers folder, whose parts are loaded on demand.

    `hub` names the Hugging Face repository that the folder comes from, if any. A part's weights are then downloaded only
    when a stage loads the part, or by `aiprod pull`.

    `components` lists AIPROD's own networks that the model uses besides its parts, such as RAFT for optical flow. Their
    weights are files beside the parts' folders.
    """

    options: ComputeOptions
    hub: HubName | None = None
    components: Mapping[str, Component] = field(default_factory=lambda: {"raft": Component(RAFTConfig)})

    @property
    def folder(self) -> Path:
        assert self.weights is not None, "this family always has a folder"
        return self.weights

    def part(self, name: str) -> Path:
        """Return the folder of a part. If `replaced_folders` names another model's folder for this part, look there."""
        return self.replaced_folders.get(name, self.folder) / name

    def class_of(self, name: str) -> tuple[str, str]:
        """Return the library and the class of a part."""
        raise NotImplementedError

    def has_part(self, name: str) -> bool:
        raise NotImplementedError

    def dtype_of(self, name: str) -> "torch.dtype":
        """Return the dtype in which a part computes."""
        raise NotImplementedError

    def extension_of(self, name: str) -> "Extension | None":
        """Return the layers that a part may have beyond those of its class."""
        return None

    def file_adapter_of(self, name: str) -> FileAdapter | None:
        """Return how a single-file checkpoint of this part differs from the part's class in diffusers, if it does."""
        return None

    def hub_of(self, network: str) -> HubName | None:
        """Return the repository that a network's weights come from, or None for local weights."""
        return super().hub_of(network) if network in self.replaced_folders else self.hub

    def sharing_error(self, stage: str) -> str | None:
        """Return why a stage cannot span several ranks, or None if it can."""
        if stage == "vae_decoder" and self.options.tiling == "never":
            return f"the ranks of vae_decoder share tiles, and {self.name} has tiling: never; leave out tiling or placement_group_bundles"
        return super().sharing_error(stage)

    def single_file(self, name: str) -> str | None:
        """Return the file that replaces a part's weights, as the options name it."""
        return None if name in self.replaced_folders else self.options.files.get(name)

    def is_deferred(self, name: str) -> bool:
        """Return whether a part's folder need not have its weights before a stage loads them."""
        return self.hub_of(name) is not None or self.single_file(name) is not None

    def is_gguf(self, name: str) -> bool:
        return (self.single_file(name) or "").partition("@")[0].endswith(GGUF)

    def is_quantized(self, name: str) -> bool:
        """Return whether a part stays in its file's GGUF, int8 or NVFP4, whatever the precision."""
        return self.is_gguf(name) or bool(find_quantized(self._header_of(name), name))

    def _header_of(self, name: str) -> Header:
        """Return the header of a part's single file, if that is safetensors. It is read once, since the file may be overwritten."""
        if (file := self.single_file(name)) is None or self.is_gguf(name):
            return {}
        if name not in self._headers:
            self._headers[name] = _read_header(file, name)
        return self._headers[name]

    @cached_property
    def _headers(self) -> dict[str, Header]:
        return {}

    def count_weights(self, name: str) -> int:
        """Count weights that are fetched by their config, whether they are here yet or not: the VAE's tiles depend on the count."""
        if name in self.components or not self.is_deferred(name):
            return super().count_weights(name)
        return sum(weight.numel() for weight in self.outline(name).parameters())

    def content_of(self, name: str) -> NetworkContent:
        if name in self.components:
            return super().content_of(name)
        kind = self.class_of(name), str(self.dtype_of(name)), describe_config(self.part(name))
        if (file := self.single_file(name)) is not None:
            named = find_name(file)
            return NetworkContent(kind, (Path(file),)) if named is None else NetworkContent((kind, named))
        if (hub := self.hub_of(name)) is not None:
            return NetworkContent((kind, hub.weight_hashes(name) or hub))
        return NetworkContent(kind, tuple(weight_files(self.part(name))))

    def quantized_bytes(self, name: str) -> int | None:
        header = self._header_of(name)
        if header and (
            stay_quantized := find_quantized(header, name, self.file_adapter_of(name)).values()
        ):  # not the file's size: it may hold other networks
            whole = sum(weight.nbytes for weight in self.outline(name).parameters())
            replaced = sum(each.elements for each in stay_quantized) * self.dtype_of(name).itemsize
            wide = max(whole - replaced, 0)  # a larger model's file is refused only by `load`
            return wide + sum(each.nbytes for each in stay_quantized)
        if (file := self.single_file(name)) is None or not self.is_gguf(name):
            return None
        return Path(file).stat().st_size if (named := find_name(file)) is None else named.sizes[""]

    def has(self, name: str) -> bool:
        return self.components[name].exists(name, self.folder_of(name)) if name in self.components else self.has_part(name)

    def file_of(self, name: str, folder: Path) -> Path:
        return super().file_of(name, folder) if name in self.components else folder / name / "config.json"

    def describe(self, name: str, folder: Path | None) -> NetworkDescription:
        assert folder is not None, "this family always has a folder"
        if name in self.components:
            return self.components[name].describe(name, folder)
        if folder == self.folder_of(name) and self.is_deferred(name):
            return NetworkDescription(describe_config(folder / name), self.shapes(name))
        return NetworkDescription(*describe_part(folder / name))

    def shapes(self, name: str) -> dict[str, tuple[int, ...]]:
        """Return the shapes of a part's weights: by their headers, or where they are not here by its config, which takes seconds."""
        if not self.is_deferred(name):
            return shapes_of(self.part(name))
        if self.single_file(name) is None or self.file_adapter_of(name) is None:  # or the file may have other shapes than the folder
            with suppress(CheckpointError):
                return shapes_of(self.part(name))
        return {key: tuple(weight.shape) for key, weight in self.outline(name).state_dict().items()}

    def outline(self, name: str) -> "nn.Module":
        """Build a part on the meta device."""
        import torch

        from aiprod_components.architectures.hf.outline import build_network

        if name in self.components:
            return self.components[name].outline(name, self.folder_of(name))
        with torch.device("meta"):
            network = build_network(*self.class_of(name), folder=self.part(name), dtype=self.dtype_of(name))
        if self.single_file(name) is not None and (form := self.file_adapter_of(name)) is not None:
            header = self._header_of(name)
            form.reshape(network, {own: header[key].shape for own, key in select_keys(header, name, form).items()})
        return network

    def load(self, name: str, *, used_submodule: str | None = None, conversion: "Conversion | None" = None) -> "nn.Module":
        """Load a part for inference. Raises CheckpointError when its weights are missing or do not fit.

        With `used_submodule`, only the weights of that submodule must be complete.
        """
        if name in self.components:
            return self.components[name].load(name, self.folder_of(name))
        from aiprod_components.architectures.hf.networks import seed_noise
        from aiprod_components.architectures.hf.weights.conversion import read_weights
        from aiprod_components.architectures.hf.weights.single_file import load_gguf, open_single_file
        from aiprod_components.architectures.hf.weights.weight_sources import open_network

        kind = self.class_of(name)
        dtype = self.dtype_of(name)
        extension = self.extension_of(name)
        single = _fetch_file(file) if (file := self.single_file(name)) else None
        if single is not None and single.suffix == GGUF:
            return load_gguf(single, self.part(name), kind, dtype=dtype, extension=extension)
        seen = FileSnapshot([single] if single else weight_files(self._with_weights(name)))

        def origin() -> str:
            with seen.reading():  # or old tensors would be cached under the name of new files
                return self.origin_of(name)

        with seen.reading():
            if single is None:
                unread = open_network(self.part(name), kind, dtype=dtype, used_submodule=used_submodule, extension=extension)
            else:
                form = self.file_adapter_of(name)
                unread = open_single_file(
                    single, self.part(name), kind, dtype=dtype, used_submodule=used_submodule, extension=extension, form=form
                )
            return seed_noise(read_weights(unread, conversion, origin=origin))

    def origin_of(self, name: str) -> str:
        """Hash what `load` makes a part from, without fetching it. Raises CheckpointError when its files are missing."""
        part = self.part(name)
        with checkpoint_errors(part):
            if (file := self.single_file(name)) is not None:
                weights = [str(find_name(file) or digest_of_file(Path(file)))]
            elif (hub := self.hub_of(name)) is not None:
                weights = [str(hub), name]
            else:
                weights = digests_of_files(weight_files(part))
        network = {"class": self.class_of(name), "config": describe_config(part), "dtype": str(self.dtype_of(name))}
        return fingerprint_of({**network, "weights": weights}, ())

    def tensors(self, name: str, keys: Collection[str]) -> "dict[str, Tensor]":
        """Read some tensors of a part's weights. Raises CheckpointError when one is missing."""
        from aiprod_components.architectures.hf.networks import read_tensors
        from aiprod_components.architectures.hf.weights.single_file import read_directly

        if not keys:
            return {}
        if (file := self.single_file(name)) is None:
            return read_tensors(self._with_weights(name), keys)
        found = read_directly(_fetch_file(file), keys) or self.load(name).state_dict()  # which translates the original names
        return {key: found[key] for key in keys}

    def _with_weights(self, name: str) -> Path:
        if (hub := self.hub_of(name)) is not None:
            self._fetch(hub, name)
            check_weights(self.part(name))
        return self.part(name)

    def _fetch(self, hub: HubName, *parts: str) -> None:
        fetch_weights(hub, *parts)

    def _networks(self) -> list[str]:
        return list(dict.fromkeys(name for stage in self.architecture.stages for name in self.networks_of(stage)))

    def pull(self) -> None:
        parts = [name for name in self._networks() if is_file(self.part(name) / "config.json")]
        hubs = {name: hub for name in parts if self.single_file(name) is None and (hub := self.hub_of(name))}
        for hub in dict.fromkeys(hubs.values()):
            self._fetch(hub, *(name for name in hubs if hubs[name] == hub))
        for file in filter(None, map(self.single_file, parts)):
            _fetch_file(file)
        super().pull()

    def fingerprint_with(self, tables: Mapping[str, Any]) -> str:
        """Hash the files that stages load. Those of the hub count by their commit, against which `HubName.fetch` checks them."""
        digests_of_files(self.hashed_files())  # all at once, which reads them in parallel
        singles = {part: str(find_name(file) or digest_of_file(Path(file))) for part, file in self.options.files.items()}
        # Where a file or a folder lies does not count.
        options = asdict(self.options) | dict.fromkeys(self.options.hub_options) | singles
        own = {"options": options, "watermark": self.describe_watermark(), "encoding": asdict(self.encoding), "hub": str(self.hub)}
        named = {part: str(hub) for part in self.replaced_folders if (hub := self.hub_of(part))}
        return fingerprint_of({**tables, **own, "named": named, "helpers": self.hash_helpers()}, self._own_files())

    def _own_files(self) -> NamedFiles:
        here = {part: folder for part, folder in self.replaced_folders.items() if not self.hub_of(part)}
        loaded = [name for name in self._networks() if self.single_file(name) is None]
        return files_to_hash(None if self.hub else self.folder, replaced=here, loaded=[*loaded, *self.components])

    def hashed_files(self) -> list[Path]:
        singles = [Path(file) for file in self.options.files.values() if not is_named(file)]
        return [*super().hashed_files(), *singles, *(file for _, file in self._own_files())]


def _fetch_file(file: str) -> Path:
    return Path(file) if (named := find_name(file)) is None else named.fetch([""])


def _read_header(file: str, part: str) -> Header:
    try:
        header = Path(file) if (named := find_name(file)) is None else fetch_header(named)
        return open_weights(header).entries
    except CheckpointError as error:  # an offline node needs only the files of its own stages
        logger.warning("%s is counted as not quantized: %s", part, error)
        return {}


def check_single_files(family: FolderFamily) -> None:
    """Raise CheckpointError for a single file that is not there, or cannot be its part's. Its tensors are checked when it is loaded."""
    for part, file in family.options.files.items():
        if not is_file(family.part(part) / "config.json"):
            raise CheckpointError(f"{family.name} has no {part}, which {file} could replace; leave it out")
        named = find_name(file)
        if not (is_file(Path(file)) if named is None else "" in named.sizes):
            raise CheckpointError(f"{part} {file} is no file; name a .safetensors or {GGUF} file, here or as ORG/NAME/FILE")
        if family.is_gguf(part) and not part.startswith("transformer"):
            raise CheckpointError(
                f"{part} {file} is GGUF, which is read for transformers alone; name its .safetensors, such as a scaled fp8"
            )
        if family.is_gguf(part):
            check_packages(f"{part} {file}", ("gguf",))
        elif named is None:
            open_weights(Path(file))


def is_installed(package: str) -> bool:
    return find_spec(package) is not None


def check_packages(needed_by: str, packages: Collection[str] = PACKAGES) -> None:
    """Raise CheckpointError when a package of the extra is missing."""
    if missing := next((package for package in packages if not is_installed(package)), None):
        raise CheckpointError(f"{needed_by} needs {missing}; install it with: {install_command('diffusers')}")
