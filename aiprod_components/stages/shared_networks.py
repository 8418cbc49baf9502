"""Load identical networks only once for all stages and models of a process.

Networks are shared only among stages that load inside the block `with SharedNetworks.loading(...)`. Code that changes or
drops networks, such as training or replacing a model's weights, loads outside that block and gets its own copies.
"""

import weakref
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from contextvars import ContextVar
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Protocol

import torch

from aiprod_components.families.base import Family
from aiprod_components.families.weight_sizes import StageNetwork


@dataclass(frozen=True)
class HelperModel:
    """A model that a config argument names by its folder, such as the prompt enhancer."""

    folder: Path

    def equals(self, other: object, *, is_exact: bool) -> bool:
        """Return whether both name the same folder.

        `is_exact` is ignored. It is there to match `StageNetwork.equals`, where it asks to compare files byte for byte.
        """
        return isinstance(other, HelperModel) and self.folder.resolve() == other.folder.resolve()

    def resident_bytes(self) -> float:
        return sum(file.stat().st_size for file in self.folder.glob("*.safetensors"))


Source = StageNetwork | HelperModel  # what identifies a network that is to be loaded


class DeviceMemoryManager(Protocol):
    """Manages the memory of the device on which a stage is being loaded, by offloading other stages' weights if needed."""

    def expect(self, source: Source) -> None:
        """Free device memory for the network that is loaded next."""
        ...

    def hold(self, network: object) -> None:
        """Keep a network on the device, without offloading it, until the stage has finished loading."""
        ...


class NoOffloading:
    """A `DeviceMemoryManager` for a device that never offloads weights, and so has nothing to do."""

    def expect(self, source: Source) -> None:
        pass

    def hold(self, network: object) -> None:
        pass


class SharedNetworks:
    """Tracks the networks on one device, each for as long as a stage uses it."""

    def __init__(self) -> None:
        self._loaded: list[tuple[Source, weakref.ref[Any]]] = []

    @contextmanager
    def loading(self, holder: DeviceMemoryManager) -> Iterator[None]:
        """Share the networks of a stage that the calling thread builds inside this `with` block."""
        token = _loading.set((self, holder))
        try:
            yield
        finally:
            _loading.reset(token)

    def get[T](self, source: Source, make: Callable[[], T], holder: DeviceMemoryManager) -> T:
        """Return an equal network if one is loaded already, or else call `make` to load it."""
        equal = (network() for known, network in self._loaded if source.equals(known, is_exact=True))
        network = next((each for each in equal if each is not None), None)
        if network is None:
            holder.expect(source)
            network = make()
            self._loaded.append((source, weakref.ref(network)))
        holder.hold(network)
        return network


_loading = ContextVar[tuple[SharedNetworks, DeviceMemoryManager] | None]("loading", default=None)


def load_once[T](source: Source, make: Callable[[], T], *, device: torch.device) -> T:
    """Return what `make` puts on the device, or what it has put there for another stage.

    `make` must make all lasting changes to the network, since others may have it too.
    """
    if (loading := _loading.get()) is None or device.type == "meta":  # a warm-up outlines other stages
        return make()
    networks, holder = loading
    return networks.get(source, make, holder)


def load_shared(family: Family, stage: str, name: str, *, device: torch.device) -> Any:
    """Return a network on the device that the stage uses as it is."""
    source = StageNetwork(family, stage, name)
    return load_once(source, lambda: family.load(name).to(device), device=device)
