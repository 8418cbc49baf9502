"""a name on the Hugging Face Hub -> one revision of it -> its files in huggingface_hub's cache

The library's token, mirror (HF_ENDPOINT) and offline mode apply. Only operators name models: a server never fetches what a request names.
"""

import errno
import glob
import json
import logging
import os
import re
import shutil
from collections.abc import Callable, Collection, Iterator, Mapping
from contextlib import contextmanager, suppress
from contextvars import ContextVar
from dataclasses import dataclass, replace
from difflib import get_close_matches
from fnmatch import fnmatch
from functools import cache, cached_property
from pathlib import Path, PurePosixPath
from typing import Protocol
from uuid import uuid4

from aiprod_components.catalogue import CATALOGUE, short_name
from aiprod_components.errors import CheckpointError, HubAwayError
from aiprod_components.hub_parts import clear_parts
from aiprod_components.hub_timeouts import is_silent, limit_requests

log = logging.getLogger(__name__)

NAME = re.compile(r"(?P<repository>\w[\w.-]*/\w[\w.-]*)(/(?P<path>[^@]*))?(@(?P<revision>[\w./-]+))?", re.ASCII)
COMMIT = re.compile(r"[0-9a-f]{40}")
LARGE_BYTES = 1e9  # from which on a download is announced
ROOM = "free some with `hf cache rm`, or set HF_HOME to a folder on a larger disk"
WEIGHTS, PICKLES = ".safetensors", ".bin"  # older models, such as mT5, have only the second; their tensors alone are read
# What `transformers` reads of a model: weights without the same in other formats, and the configs of its parts.
MODEL_FILES = ("*.json", "*.safetensors", "*.model", "*.txt", "*.jinja")


@dataclass(frozen=True)
class HubName:
    """A repository at one commit, or a folder or a file in it. Methods raise CheckpointError with the way out."""

    repository: str
    commit: str
    path: str = ""

    def __str__(self) -> str:
        return f"{PurePosixPath(self.repository, self.path)}@{self.commit}"

    @property
    def root(self) -> Path:
        """The repository's folder in the cache."""
        return cache_of(self.repository) / "snapshots" / self.commit

    @property
    def place(self) -> Path:
        return self.root / self.path

    @cached_property
    def sizes(self) -> Mapping[str, int]:
        """The bytes of each file below `path`, by its path from there; for a file, by an empty one."""
        own = {
            f"{path}/".removeprefix(f"{self.path}/")[:-1]: size
            for path, size in self.list_sizes().items()
            if PurePosixPath(path).is_relative_to(self.path)
        }
        if not own:
            raise CheckpointError(f"{self.repository} has no {self.path or 'files'}; see its page on the hub for those that it has")
        return own

    def list_sizes(self) -> dict[str, int]:
        """Return the bytes of each file of the whole repository."""
        from httpx2 import TransportError
        from huggingface_hub import RepoFile, get_cached_repo_tree, list_repo_tree
        from huggingface_hub.errors import CachedRepoTreeNotFoundError, OfflineModeIsEnabled

        is_cached = self.root.is_dir()  # an older library fills the cache without a list of files
        with _errors(self.repository):
            try:
                tree = get_cached_repo_tree(self.repository, revision=self.commit)
            except CachedRepoTreeNotFoundError:
                if is_cached and is_silent():
                    return self.sizes_here()
                try:
                    tree = list(list_repo_tree(self.repository, revision=self.commit, recursive=True))
                except (OfflineModeIsEnabled, TransportError):
                    if not is_cached:
                        raise
                    return self.sizes_here()
        return {file.path: file.size for file in tree if isinstance(file, RepoFile)}

    def sizes_here(self) -> dict[str, int]:
        files = (file for file in self.root.rglob("*") if file.is_file())
        return {file.relative_to(self.root).as_posix(): file.stat().st_size for file in files}

    def weight_hashes(self, folder: str) -> dict[str, str]:
        """Return the hub's hash of each file of weights in a folder; nothing where the cache has no list."""
        from huggingface_hub import get_cached_repo_tree
        from huggingface_hub.errors import CachedRepoTreeNotFoundError

        try:
            tree = get_cached_repo_tree(self.repository, revision=self.commit)
        except CachedRepoTreeNotFoundError:
            return {}
        hashes = {PurePosixPath(file.path): file.blob_id for file in tree if file.path.endswith(WEIGHTS)}
        return {path.name: each for path, each in hashes.items() if path.parent == PurePosixPath(self.path, folder)}

    def fetch(self, files: Collection[str]) -> Path:
        """Fetch those of these files that are not here, and return the place of `path`."""
        if missing := [file for file in files if not (self.place / file).is_file()]:
            from huggingface_hub import snapshot_download

            _warn_of_licence(self.root)
            with _errors(self.repository):
                under_way = clear_parts(cache_of(self.repository))  # which another process fetches for all
                size = sum(self.sizes.get(file, 0) for file in missing)
                _check_room(self, size - under_way)
                if size >= LARGE_BYTES:
                    CHECK_DOWNLOAD.get()(self.repository, size)
                    log.warning("downloading %.1f GB of %s to %s", size / 1e9, self.repository, self.root.parents[1])
                patterns = [glob.escape(str(PurePosixPath(self.path, file))) for file in missing]
                snapshot_download(self.repository, revision=self.commit, allow_patterns=patterns)
        return self.place


class Fallback(Protocol):
    """Describes models that neither the hub nor its cache can give, for commands that only plan."""

    is_used: bool

    def find(self, repository: str, path: str) -> HubName | None: ...


FALLBACK = ContextVar[Fallback | None]("fallback", default=None)
# Gets the repository and the bytes of a large download, and may refuse it by raising.
CHECK_DOWNLOAD = ContextVar[Callable[[str, int], None]]("check_download", default=lambda *_: None)


def cache_of(repository: str) -> Path:
    from huggingface_hub.constants import HF_HUB_CACHE

    return Path(HF_HUB_CACHE).expanduser() / f"models--{repository.replace('/', '--')}"


def is_named(text: str) -> bool:
    """Return whether a text stands for something on the hub. What is here, or begins with a folder that is here, does not."""
    has_form = text.partition("@")[0] in CATALOGUE or NAME.fullmatch(text) is not None
    return has_form and not os.path.lexists(text.partition("/")[0])


def find_name(text: str) -> HubName | None:
    """Resolve ORG/NAME[/PATH][@REVISION], or a short name, to a commit. None: the text is a path here. Raises CheckpointError."""
    if not is_named(text):
        return None
    short, at, revision = text.partition("@")
    named = NAME.fullmatch(f"{CATALOGUE[short].repository}{at}{revision}" if short in CATALOGUE else text)
    if named is None or ".." in (named["path"] or "").split("/"):
        raise CheckpointError(f"{text} is no name on the Hugging Face Hub; write ORG/NAME, ORG/NAME/PATH or ORG/NAME@REVISION")
    repository = named["repository"]
    path = (named["path"] or "").strip("/")
    if COMMIT.fullmatch(revision):
        return HubName(repository, revision, path)
    return _resolve(repository, named["revision"], path)


def _resolve(repository: str, revision: str | None, path: str) -> HubName:
    """Ask the hub for the commit of a branch or tag. Without the hub, ask its cache and the fallback."""
    from huggingface_hub import constants, errors, resolve_revision

    fallback = FALLBACK.get() if revision is None else None
    if is_silent() or (fallback and fallback.is_used):
        with suppress(errors.RevisionResolutionError, errors.HFValidationError):
            cached = resolve_revision(repository, revision=revision, local_files_only=True)
            return HubName(repository, cached.resolved, path)
        if fallback and (found := fallback.find(repository, path)):
            return found
    try:
        with _errors(repository):
            return HubName(repository, resolve_revision(repository, revision=revision).resolved, path)
    except CheckpointError as error:
        is_away = isinstance(error, HubAwayError) or constants.HF_HUB_OFFLINE
        if is_away and fallback and (found := fallback.find(repository, path)):
            return found
        raise


def repository_of(folder: Path) -> str | None:
    """Return ORG/NAME of a snapshot in the hub's cache, and None for any other folder."""
    if not COMMIT.fullmatch(folder.name) or folder.parent.name != "snapshots":
        return None
    return folder.parents[1].name.removeprefix("models--").replace("--", "/")


def pinned(text: str) -> str:
    """Return a name with its commit, so that all who fetch it get the same; a path as it is."""
    return str(find_name(text) or text)


def fetch_folder(text: str, *, with_weights: bool = True) -> Path:
    """Return a folder that is here, or fetch the files of a model on the hub, without those in its subfolders."""
    return Path(text) if (name := find_name(text)) is None else fetch_model(name, with_weights=with_weights)


def fetch_model(name: HubName, *, with_weights: bool = True) -> Path:
    """Fetch a model of `transformers`, or only its configs and its tokenizer. Returns its folder."""
    has_safetensors = any(file.endswith(WEIGHTS) and "/" not in file for file in name.sizes)
    folder, files = _list_files(name, MODEL_FILES if has_safetensors else (*MODEL_FILES, f"pytorch_model*{PICKLES}"))
    return folder.fetch([file for file in files if with_weights or not file.endswith((WEIGHTS, PICKLES))])


def fetch_headers(name: HubName) -> tuple[Path, dict[Path, HubName]]:
    """Return a folder in which the LoRAs of a name can be described, and the name of each of their files there.

    Unless all are here already, those files hold headers alone. Whoever computes with one fetches it by its name.
    """
    from huggingface_hub import cached_assets_path, constants

    source, files = _list_files(name, (f"*{WEIGHTS}", "*.json"))
    configs = [file for file in files if not file.endswith(WEIGHTS)]
    named = {file: replace(source, path=str(PurePosixPath(source.path, file))) for file in files if file not in configs}
    folder = source.fetch(configs)
    if not all(each.place.is_file() for each in named.values()):
        with _errors(name.repository):
            assets = cached_assets_path("aiprod", name.repository, name.commit, assets_dir=constants.HF_ASSETS_CACHE)
            (folder := assets / source.path).mkdir(parents=True, exist_ok=True)
            for file in (file for file in files if not (folder / file).is_file()):
                if file in named:
                    _write_header(named[file], folder / file)
                else:
                    _write_whole(folder / file, (source.place / file).read_bytes())
    return folder, {folder / file: each for file, each in named.items()}


def fetch_header(name: HubName) -> Path:
    """Return a safetensors file if it is here, and otherwise a file with its header alone."""
    from huggingface_hub import cached_assets_path, constants

    if name.place.is_file():
        return name.place
    with _errors(name.repository):
        # Apart from the headers of LoRAs, whose folders are listed.
        assets = cached_assets_path("aiprod", name.repository, f"{name.commit}-weights", assets_dir=constants.HF_ASSETS_CACHE)
        if not (file := assets / name.path).is_file():
            file.parent.mkdir(parents=True, exist_ok=True)
            _write_header(name, file)
    return file


def _list_files(name: HubName, patterns: Collection[str]) -> tuple[HubName, list[str]]:
    """Return a folder with its files that match, or the folder of a file with that file and its config."""
    if "" in name.sizes:
        folder, file = replace(name, path=name.path.rpartition("/")[0]), PurePosixPath(name.path)
        return folder, [each for each in dict.fromkeys((file.name, f"{file.stem}.json", "adapter_config.json")) if each in folder.sizes]
    files = [file for file in name.sizes if "/" not in file and any(fnmatch(file, pattern) for pattern in patterns)]
    if not files:
        folders = sorted({file.rpartition("/")[0] for file in name.sizes if file.endswith(WEIGHTS)})
        way_out = f"name one of its folders, such as {PurePosixPath(name.repository, name.path, folders[0])}" if folders else "name another"
        raise CheckpointError(f"{PurePosixPath(name.repository, name.path)} has no {' or '.join(patterns)}; {way_out}")
    return name, files


def _write_header(name: HubName, file: Path) -> None:
    """Write a safetensors file with the header of one on the hub. Its tensors are a hole, which takes no room on the disk."""
    from huggingface_hub import errors, parse_safetensors_file_metadata

    try:
        found = parse_safetensors_file_metadata(name.repository, name.path, revision=name.commit)
    except errors.SafetensorsParsingError:  # it is listed as damaged, and the others are served
        return _write_whole(file, b"")
    tensors = {key: {"dtype": each.dtype, "shape": each.shape, "data_offsets": each.data_offsets} for key, each in found.tensors.items()}
    header = json.dumps({"__metadata__": found.metadata, **tensors}).encode()
    hole = max((each.data_offsets[1] for each in found.tensors.values()), default=0)
    return _write_whole(file, len(header).to_bytes(8, "little") + header, hole=hole)


def _write_whole(file: Path, begin: bytes, *, hole: int = 0) -> None:
    """Write a file so that the other processes of this node see all of it, or none."""
    partial = file.with_name(f".{uuid4().hex}")
    partial.write_bytes(begin)
    os.truncate(partial, len(begin) + hole)
    partial.replace(file)


@cache
def _warn_of_licence(snapshot: Path) -> None:
    """Log the limits of a published model's licence; once in a process, since a model is fetched in many pieces."""
    name = short_name(repository_of(snapshot) or "")
    if name is not None and (licence := CATALOGUE[name].licence).limits:
        log.warning("fetching %s; read its licence before you use it: %s", name, licence)


def _check_room(name: HubName, needed: int) -> None:
    folder = next(each for each in (name.root, *name.root.parents) if each.is_dir())
    if needed > (free := shutil.disk_usage(folder).free):
        raise CheckpointError(f"{name.repository} needs {needed / 1e9:.1f} GB more, and the cache has room for {free / 1e9:.1f} GB; {ROOM}")


@contextmanager
def _errors(repository: str) -> Iterator[None]:
    """Limit the time of requests, and raise CheckpointError for whatever goes wrong with the hub."""
    from httpx2 import HTTPError
    from huggingface_hub import constants, errors

    try:
        limit_requests()
        yield
    except errors.GatedRepoError as error:
        way_out = f"accept its terms at {constants.ENDPOINT}/{repository}, then run `hf auth login` or set HF_TOKEN"
        raise CheckpointError(f"{repository} is gated; {way_out}") from error
    except errors.RevisionNotFoundError as error:
        raise CheckpointError(f"{repository} has no such revision; name another after the @, or none") from error
    except (errors.RepositoryNotFoundError, errors.HFValidationError) as error:
        near = get_close_matches(repository, [each.repository for each in CATALOGUE.values()], n=1, cutoff=0.75)
        hint = f"did you mean {near[0]}?" if near and near[0] != repository else "for a private one run `hf auth login`;"
        raise CheckpointError(
            f"{repository} is neither a folder here nor a model on the Hugging Face Hub; {hint} `aiprod models` lists known ones"
        ) from error
    except (HTTPError, OSError, errors.RevisionResolutionError) as error:
        if isinstance(error, OSError) and error.errno in (errno.ENOSPC, errno.EDQUOT):
            raise CheckpointError(f"the disk became full while {repository} was fetched; {ROOM}") from error
        if isinstance(error, OSError) and error.errno in (errno.EACCES, errno.EROFS) and error.filename:
            way_out = f"let user {os.getuid()} write there, or set HF_HOME to a folder of that user"
            raise CheckpointError(f"{repository} cannot be kept in the cache ({error.strerror}: {error.filename}); {way_out}") from error
        if constants.HF_HUB_OFFLINE:
            raise CheckpointError(f"{repository} is not wholly here, and HF_HUB_OFFLINE is set; run this once without it") from error
        reason = _reason_of(error)
        raise (HubAwayError if _is_away(error) else CheckpointError)(
            f"{repository} is not a folder here, and could not be fetched ({reason}); try again, which keeps the files that are "
            "whole, or set HF_ENDPOINT to a mirror"
        ) from error


def _reason_of(error: BaseException) -> str:
    """Return the cause of an error in one line, without the library's advice around it."""
    from httpx2 import HTTPError, TimeoutException
    from huggingface_hub import constants

    while not isinstance(error, HTTPError) and error.__cause__ is not None:
        error = error.__cause__
    if isinstance(error, TimeoutException):
        limits = "HF_HUB_ETAG_TIMEOUT and HF_HUB_DOWNLOAD_TIMEOUT"
        return f"{constants.ENDPOINT} did not answer in time; {limits} set the seconds"
    return str(error).strip().partition("\n")[0] or type(error).__name__


def _is_away(error: BaseException | None) -> bool:
    """Return whether an error comes from a hub that does not answer, is overloaded, or limits the rate."""
    from httpx2 import NetworkError, ProxyError, RemoteProtocolError, TimeoutException

    while error is not None:
        status = getattr(getattr(error, "response", None), "status_code", 0)
        if isinstance(error, NetworkError | ProxyError | RemoteProtocolError | TimeoutException) or status == 429 or status >= 500:
            return "CERTIFICATE_VERIFY_FAILED" not in str(error)
        error = error.__cause__
    return False
