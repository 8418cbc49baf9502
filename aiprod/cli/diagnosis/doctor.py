"""Report what this machine has for AIPROD (`aiprod doctor`).

The report covers the device, memory, disk space, a running server, optional packages, versions and weights.
"""

import math
import platform
import shutil
from dataclasses import dataclass
from importlib.metadata import PackageNotFoundError, version
from importlib.util import find_spec
from pathlib import Path

import av
import torch

from aiprod.cli.diagnosis.xformers_check import describe_mismatch
from aiprod_client.client import Client
from aiprod_components.architectures import FAMILIES, make_family
from aiprod_components.devices.vae_memory import total_bytes
from aiprod_components.errors import CheckpointError, DecoderError, UnavailableError
from aiprod_components.extras import EXTRAS, install_command
from aiprod_components.hub.repositories import cache_of
from aiprod_components.kernels.attention import backend_for
from aiprod_components.local import best_device
from aiprod_components.media.sandbox.client import try_reader
from aiprod_components.miniature.advice import MODEL_FOR_SCENES
from deployments.config.settings import ApiArgs
from deployments.version import find_version

PACKAGES = ("torch", "ray", "av", "transformers", "diffusers", "xformers")  # the packages whose versions are reported
MEGABYTE = 1e6  # in bytes
GIGABYTE = 1e9
# The media decoders that uploads, `aiprod data check` and `aiprod data split` use: each function's name, with its arguments.
# Each decoder is tried in the sandbox, on an intact sample image or video. The numbers are arbitrary small sizes.
# `try_reader` replaces `"descriptor": None` with the sample file's descriptor.
SANDBOX_DECODERS: dict[str, dict[str, object]] = {
    "read_whole_image": {},
    "check_footage": {},
    "read_footage": {"num_frames": 2, "height": 16, "width": 16, "period": "1/8"},
    "read_audio": {},
    "scan_film": {"descriptor": None, "side": 16},
    "read_archive": {"descriptor": None, "side": 16},
}


@dataclass(frozen=True)
class Report:
    """Holds what `aiprod doctor` found. Sizes are in bytes; None means missing or unknown."""

    device: str  # the GPU's name, or the device type
    device_memory: int | None
    memory: int | None  # total RAM
    folders: dict[str, str]  # the paths where "videos" and "models" are stored
    free: dict[str, int]  # the free disk space for each of `folders`
    server: str  # the URL at which a server was looked for
    is_server_ready: bool
    server_answers: bool  # true also for a server that is not ready yet
    extras: dict[str, list[str]]  # for each pip extra, such as `aiprod[diffusers]`, the packages that are not installed
    versions: dict[str, str | None]  # by package
    attention: str  # the attention backend that would be used
    threads: int  # torch's CPU threads
    libx264: bool  # whether the H.264 encoder is available
    decoder_error: str | None  # why the sandbox cannot decode an intact image or video
    # For each model family, the file size of each of its networks. A family that ships no weights has an empty dict.
    weights: dict[str, dict[str, int | None]]
    mismatches: dict[str, str]  # why an installed package cannot be used, by package


def examine_machine() -> Report:
    """Inspect this machine, and return the report."""
    device = best_device()
    memory = total_bytes()
    folders = {"videos": ApiArgs.model_validate({"families": [{"name": "miniature"}]}).folder, "models": cache_of("").parent}
    with Client() as client:
        server = client.base_url
        is_ready = client.ready()
        answers = is_ready or bool(client.applications())
    mismatches = {"xformers": describe_mismatch(), "aiprod-client": _check_client()}
    return Report(
        device=torch.cuda.get_device_name(device) if device.type == "cuda" else device.type,
        device_memory=torch.cuda.get_device_properties(device).total_memory if device.type == "cuda" else None,
        memory=int(memory) if math.isfinite(memory) else None,
        folders={name: str(folder) for name, folder in folders.items()},
        free={name: _free_bytes(folder) for name, folder in folders.items()},
        server=server,
        is_server_ready=is_ready,
        server_answers=answers,
        # EXTRAS maps each optional package to the extra that installs it.
        extras={extra: [name for name, own in EXTRAS.items() if own == extra and not find_spec(name)] for extra in EXTRAS.values()},
        versions={
            "aiprod": find_version(),
            "python": platform.python_version(),
            **{package: version_of(package) for package in PACKAGES},
            "cuda": torch.version.cuda,
        },
        attention=backend_for(device, torch.float32),
        threads=torch.get_num_threads(),
        libx264="libx264" in av.codecs_available,
        decoder_error=_try_decoders(),
        weights={family: _weights(family) for family in FAMILIES},
        mismatches={package: why for package, why in mismatches.items() if why is not None},
    )


def format_report(report: Report) -> list[tuple[str, str]]:
    """Return the report as (label, text) lines. Those that limit what this machine can do come first."""
    extras = {"installed": [extra for extra, missing in report.extras.items() if not missing]}
    extras["missing"] = [extra for extra in report.extras if extra not in extras["installed"]]
    return [
        ("device", report.device + (f", {report.device_memory / GIGABYTE:.0f} GB" if report.device_memory else "")),
        ("memory", f"{report.memory / GIGABYTE:.0f} GB" if report.memory else "unknown"),
        *(("disk", f"{report.free[name] / GIGABYTE:.0f} GB free for {name}, in {folder}") for name, folder in report.folders.items()),
        ("server", _describe_server(report)),
        ("extras", "; ".join(f"{state}: {', '.join(names)}" for state, names in extras.items() if names)),
        ("real models", _way_to_real_models(report)),
        *((family, _describe(sizes)) for family, sizes in report.weights.items() if sizes),
        ("libx264", "available" if report.libx264 else "missing: no video can be encoded"),
        ("decoders", f"broken: {report.decoder_error}" if report.decoder_error else "read a test image and video in the sandbox"),
        ("attention", report.attention),
        ("threads", str(report.threads)),
        *((name, found or "not installed") for name, found in report.versions.items()),
        *(("mismatch", f"{name} {why}") for name, why in report.mismatches.items()),
    ]


def _describe_server(report: Report) -> str:
    if report.is_server_ready:
        return f"ready at {report.server}"
    if report.server_answers:
        return f"starting or recovering at {report.server}"
    return f"none at {report.server}; start one with: aiprod serve"


def _try_decoders() -> str | None:
    try:
        for kind, arguments in SANDBOX_DECODERS.items():
            try_reader(kind, arguments)
    except (DecoderError, UnavailableError) as error:
        return f"{error.problem}; uploads and training will fail. Install AIPROD again, with the versions of its constraints.txt"
    return None


def _check_client() -> str | None:
    """Say whether a separately installed client of another version hides this package's own."""
    client = version_of("aiprod-client")
    if client is None or client == find_version():
        return None
    return f"{client} is imported in place of aiprod's own client; install both from one commit, or uninstall aiprod-client"


def _way_to_real_models(report: Report) -> str:
    install = f"{install_command('diffusers')} && " if report.extras["diffusers"] else ""
    return f"{'need a GPU, and torch finds none; with one: ' if report.device == 'cpu' else ''}{install}aiprod serve {MODEL_FOR_SCENES}"


def _describe(sizes: dict[str, int | None]) -> str:
    if missing := [name for name, size in sizes.items() if size is None]:
        return f"lacks the weights of {', '.join(missing)}; install AIPROD again"
    return f"{len(sizes)} networks, {sum(filter(None, sizes.values())) / MEGABYTE:.0f} MB"


def _free_bytes(folder: Path) -> int:
    """Return the free disk space for a folder, which may not exist yet."""
    return shutil.disk_usage(next(each for each in (folder, *folder.absolute().parents) if each.is_dir())).free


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
