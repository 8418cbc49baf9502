"""Compute a family's fingerprint: a hash of its weights, settings, code and package versions.

Two processes with equal fingerprints compute equal results from equal calls, on one kind of device.
"""

import hashlib
import json
from collections.abc import Iterable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from functools import cache
from importlib.metadata import PackageNotFoundError, version
from importlib.util import find_spec
from pathlib import Path
from typing import Any

from aiprod_components.files.digests import Stamp, digest_of_file, digests_of_files
from aiprod_components.files.presence import is_dir, is_file, list_matches
from aiprod_components.models.tensor_file import LONGEST_HEADER

CODE_FOLDER = Path(__file__).parents[1]  # the folder of the package `aiprod_components`
# Subfolders whose code is not hashed, because what it provides is hashed instead. `miniature` provides weights, which are
# part of the fingerprint. `pipelines` provides calls, and each call is part of its result's cache key.
NOT_EXECUTED_BY_STAGES = ("miniature", "pipelines")
# The packages whose versions can change a result.
PACKAGES = ("torch", "numpy", "transformers", "tokenizers", "av", "pillow", "diffusers", "ftfy")
# The fingerprint hashes whole files. For other uses, this module also has a cheaper hash, `sampled_digest`.
# That function reads a file of up to MAX_UNSAMPLED_BYTES whole. From a larger file it reads blocks of SAMPLE_BYTES,
# which are at most MAX_STRIDE_BYTES apart.
MAX_UNSAMPLED_BYTES = 16 << 20
SAMPLE_BYTES = 4 << 10
MAX_STRIDE_BYTES = 2 << 20
READER_THREADS = 16  # threads that read the sampled blocks of a file

NamedFiles = Iterable[tuple[str, Path]]  # pairs of a name that is equal on all machines, and the local path


def fingerprint_of(settings: dict[str, Any], files: NamedFiles) -> str:
    """Hash a family's `settings` (JSON data), the full content of its files, our code and the package versions."""
    versions = {package: _version_of(package) for package in PACKAGES}
    contents = sorted(hash_files(files).items())
    as_json = json.dumps([settings, versions, digest_of_code(CODE_FOLDER), contents], sort_keys=True)
    return hashlib.sha256(as_json.encode()).hexdigest()


def hash_files(files: NamedFiles) -> dict[str, str]:
    """Return the SHA-256 of each file by its name."""
    named = dict(files)
    return dict(zip(named, digests_of_files(list(named.values())), strict=True))


def files_in(kind: str, folder: Path | None, *patterns: str) -> Iterator[tuple[str, Path]]:
    """Yield (name, path) for each file in `folder` that matches a glob pattern. Yield nothing if `folder` is None.

    The name is `kind`, a slash, and the path within the folder, such as "weights/vae.json".
    """
    if folder is not None:
        files = {file for pattern in patterns for file in list_matches(folder, pattern) if is_file(file)}
        yield from ((f"{kind}/{file.relative_to(folder).as_posix()}", file) for file in files)


def files_below(kind: str, folder: Path | None, *endings: str) -> Iterator[tuple[str, Path]]:
    """Like `files_in`, but yield the files with these endings in `folder` and all its subfolders. Links are followed."""
    if folder is not None:
        files = (file for file in walk(folder) if file.name.endswith(endings) and is_file(file))
        yield from ((f"{kind}/{file.relative_to(folder).as_posix()}", file) for file in files)


def files_of_package(name: str) -> NamedFiles:
    """Return the Python files of a top-level package or module, without importing it; none if it is not installed."""
    try:
        found = find_spec(name)
    except ValueError:  # not a valid module name
        return []
    if found is None:
        return []
    if folders := found.submodule_search_locations:
        return [file for folder in map(Path, folders) if is_dir(folder) for file in files_below("code", folder, ".py")]
    return [("code", Path(found.origin))] if found.origin and is_file(Path(found.origin)) else []


def sampled_digest(file: Path) -> str:
    """Hash a file of up to 16 MiB whole, and a larger one by samples. This tells files apart cheaply, but must not
    identify a result.

    The samples are the header of a safetensors file, the first 4 KiB of each of its tensors, and 4,096 or more blocks
    of 4 KiB from all over it. Stored keys are made of this hash, so it must not change.
    """
    stamp = Stamp.of(file)
    return digest_of_file(file) if stamp.size <= MAX_UNSAMPLED_BYTES else _sample(file.resolve(), stamp)


@cache
def _sample(file: Path, stamp: Stamp) -> str:
    size = stamp.size
    header, tensors = _read_header(file, size)
    offsets = sorted({*range(0, size, min(size // (MAX_UNSAMPLED_BYTES // SAMPLE_BYTES), MAX_STRIDE_BYTES)), *tensors, size - SAMPLE_BYTES})

    def read(reader: int) -> bytes:
        digest = hashlib.sha256()
        with file.open("rb", buffering=0) as content:
            for offset in offsets[reader::READER_THREADS]:
                content.seek(offset)
                digest.update(content.read(SAMPLE_BYTES))
        return digest.digest()

    with ThreadPoolExecutor(READER_THREADS) as readers:  # parallel reads hide the latency of a network disk
        return hashlib.sha256(b"".join([str(size).encode(), header, *readers.map(read, range(READER_THREADS))])).hexdigest()


def _read_header(file: Path, size: int) -> tuple[bytes, list[int]]:
    """Return the header of a safetensors file, and where its tensors begin; nothing for a file of another kind."""
    with file.open("rb") as content, suppress(ValueError, LookupError, TypeError, AttributeError):
        if (length := int.from_bytes(content.read(8), "little")) <= LONGEST_HEADER:
            header = content.read(length)
            begins = [int(entry["data_offsets"][0]) for name, entry in json.loads(header).items() if name != "__metadata__"]
            return header, [8 + length + begin for begin in begins if 0 <= begin < size]
    return b"", []


@cache
def digest_of_code(folder: Path) -> str:
    """Hash the bytes of what stages execute of the package in `folder`: its Python and TOML files."""
    files = [(name, file) for name, file in files_below("code", folder, ".py", ".toml") if name.split("/")[1] not in NOT_EXECUTED_BY_STAGES]
    return hashlib.sha256(json.dumps(sorted((name, digest_of_file(file)) for name, file in files)).encode()).hexdigest()


def walk(folder: Path, above: frozenset[Path] = frozenset()) -> Iterator[Path]:
    """Yield all files below a folder, including broken links. Hidden ones are skipped: `hf download` stores timestamps
    in .cache.

    `above` are the folders on the way here: a link back to one of them is not followed.
    """
    if (real := folder.resolve()) not in above:
        for path in folder.iterdir():
            if path.name.startswith("."):
                continue
            if is_dir(path):
                yield from walk(path, above | {real})
            else:
                yield path


def _version_of(package: str) -> str | None:
    """Return the version (None: not installed) without its build (+cu128): builds differ by device, and results differ by device anyway."""
    try:
        return version(package).partition("+")[0]
    except PackageNotFoundError:
        return None
