"""Report the packages, device, codec and weights that AIPROD finds on this machine."""

import platform
from dataclasses import dataclass
from importlib.metadata import PackageNotFoundError, version

import av
import torch

from aiprod_components.architectures import FAMILIES, make_family
from aiprod_components.errors import CheckpointError
from aiprod_components.kernels.attention import backend_for
from aiprod_components.local import best_device

PACKAGES = ("torch", "ray", "av", "transformers", "xformers")
MEGABYTE = 1_000_000


@dataclass(frozen=True)
class Report:
    """Versions of packages and sizes of weights in bytes, None where something is missing.

    `weights` has an entry for each component of a family; a family that ships no weights has none.
    """

    versions: dict[str, str | None]
    device: str
    attention: str
    threads: int
    libx264: bool
    weights: dict[str, dict[str, int | None]]


def examine() -> Report:
    device = best_device()
    return Report(
        versions={"python": platform.python_version(), **{package: version_of(package) for package in PACKAGES}},
        device=torch.cuda.get_device_name(device) if device.type == "cuda" else device.type,
        attention=backend_for(device, torch.float32),
        threads=torch.get_num_threads(),
        libx264="libx264" in av.codecs_available,
        weights={family: _weights(family) for family in FAMILIES},
    )


def facts_of(report: Report) -> list[tuple[str, str]]:
    """Describe the report, one fact a line."""
    versions = [(name, found or "not installed") for name, found in report.versions.items()]
    machine = [("device", report.device), ("attention", report.attention), ("threads", str(report.threads))]
    codec = [("libx264", "available" if report.libx264 else "missing: no video can be encoded")]
    weights: list[tuple[str, str]] = []
    for family, components in report.weights.items():
        for component, size in components.items():
            weights.append((f"{family}/{component}", "missing: train it" if size is None else f"{size / MEGABYTE:.1f} MB"))
        if not components:
            weights.append((family, "ships no weights: name a folder of trained ones"))
    return [*versions, *machine, *codec, *weights]


def version_of(package: str) -> str | None:
    try:
        return version(package)
    except PackageNotFoundError:
        return None


def _weights(name: str) -> dict[str, int | None]:
    try:
        family = make_family(name)
    except CheckpointError:  # the family ships no weights
        return {}
    assert family.weights is not None, "random weights are used only where they are asked for"
    networks = [network for stage in family.architecture.stages for network in family.networks_of(stage)]
    files = {network: family.file_of(network, family.weights) for network in networks}
    return {component: file.stat().st_size if file.is_file() else None for component, file in files.items()}
