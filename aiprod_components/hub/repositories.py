"""Resolve a name on the Hugging Face Hub to one commit, and download its files into huggingface_hub's cache.

Once resolved, a name keeps its commit until `aiprod pull` updates it. So a cached model starts without the Hub.
huggingface_hub's settings apply: its token, its mirror (HF_ENDPOINT) and its offline mode.
Only the server's operator chooses what is downloaded. A name in a request never causes a download.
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
from dataclasses import dataclass, field, replace
from difflib import get_close_matches
from fnmatch import fnmatch
from functools import cache, cached_property
from pathlib import Path, PurePosixPath
from typing import Protocol
from urllib.parse import unquote
from uuid import uuid4

from aiprod_components.errors import AiprodError, CheckpointError, HubAwayError, checkpoint_errors
from aiprod_components.files.digests import is_planning
from aiprod_components.files.presence import is_file
from aiprod_components.hub.cache import COMMIT as COMMIT
from aiprod_components.hub.cache import (
    MAIN,
    ListedFile,
    cached_listing,
    externally_downloaded_commit,
    files_in_snapshot,
    find_wrong,
    fullest_commit,
    link_unchanged,
    note_newest,
    pin_commit,
    pinned_commit,
)
from aiprod_components.hub.cache import cache_of as cache_of
from aiprod_components.hub.catalogue import CATALOGUE, short_name
from aiprod_components.hub.partial_downloads import delete_partial_downloads
from aiprod_components.hub.timeouts import has_timed_out_recently, install_timeouts

log = logging.getLogger(__name__)

# A name on the Hub: ORG/NAME[/PATH][@REVISION].
NAME = re.compile(r"(?P<repository>\w[\w.-]*/\w[\w.-]*)(/(?P<path>[^@]*))?(@(?P<revision>[\w./-]+))?", re.ASCII)
# The same parts in the URL of a page on the Hub, as users copy it from a browser.
PAGE_URL = re.compile(
    r"(https?://(www\.)?(huggingface|hf)\.co/|hf://)(?P<repository>[^/?#]+/[^/?#]+)"
    r"(/(tree|blob|resolve)/(?P<revision>[^/?#]+))?(?P<path>/[^?#]*)?([?#].*)?"
)
LARGE_BYTES = 1e9  # the user is told about a download of at least this size
FREE_SPACE_HINT = "free some with `hf cache rm`, or set HF_HOME to a folder on a larger disk"
# The suffixes of weight files. Older models, such as mT5, have their weights only as pickles.
# Nothing but tensors is loaded from a pickle.
SAFETENSORS_SUFFIX = ".safetensors"
PICKLE_SUFFIX = ".bin"
# The files that `transformers` needs: configs, tokenizers and weights.
# `fetch_model` adds the pickles only for a model without safetensors.
MODEL_FILES = ("*.json", "*.safetensors", "*.model", "*.txt", "*.jinja")


@dataclass(frozen=True)
class HubName:
    """A Hub repository at one commit, or a folder or file in it. On failure, methods raise CheckpointError."""

    repository: str
    commit: str
    path: str = ""

    def __str__(self) -> str:
        return f"{PurePosixPath(self.repository, self.path)}@{self.commit}"

    @property
    def root(self) -> Path:
        """The folder of this commit's snapshot in the cache."""
        return cache_of(self.repository) / "snapshots" / self.commit

    @property
    def local_path(self) -> Path:
        return self.root / self.path

    @cached_property
    def sizes(self) -> Mapping[str, int]:
        """The size of each file below `path`, by its relative path. If `path` is a file, its key is empty."""
        # The slash is appended and cut off again so that a `path` that is the file itself gives the empty key.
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
        return {path: each.size for path, each in self._listed.items()} or self.sizes_here()

    @cached_property
    def _listed(self) -> Mapping[str, ListedFile]:
        """The Hub's listing of all files, by path.

        It is empty if the Hub cannot be reached and the cache was filled by an older huggingface_hub, which stored no listing.
        """
        from huggingface_hub import RepoFile, list_repo_tree

        if listed := cached_listing(self.repository, self.commit):
            return listed
        is_cached = self.root.is_dir()
        if is_cached and has_timed_out_recently():
            return {}
        try:
            with _errors(self.repository):
                tree = list_repo_tree(self.repository, revision=self.commit, recursive=True)
                return {file.path: ListedFile(file.size, file.blob_id) for file in tree if isinstance(file, RepoFile)}
        except CheckpointError as error:
            if not is_cached:
                raise
            _warn_of_failure(self.repository, self.commit, error)
            return {}

    def sizes_here(self) -> dict[str, int]:
        files = (file for file in self.root.rglob("*") if file.is_file())
        return {file.relative_to(self.root).as_posix(): file.stat().st_size for file in files}

    def weight_hashes(self, folder: str) -> dict[str, str]:
        """Return the hub's hash of each file of weights in a folder; nothing where the cache has no list."""
        listed = cached_listing(self.repository, self.commit)
        hashes = {PurePosixPath(path): each.git_id for path, each in listed.items() if path.endswith(SAFETENSORS_SUFFIX)}
        return {path.name: each for path, each in hashes.items() if path.parent == PurePosixPath(self.path, folder)}

    def fetch(self, files: Collection[str]) -> Path:
        """Download those of these files that are missing, and return the local path of `path`.

        A file that differs from the Hub's is refused, since the user may have edited it; `pulling` replaces it.
        """
        paths = [str(PurePosixPath(self.path, file)) for file in files]
        if missing := [path for path in paths if not is_file(self.root / path)]:
            self._fetch_missing(missing)
        wrong = self._find_wrong(paths)
        if wrong and _PULL.get() is not None:
            log.warning("fetching %s of %s again: the cache has it cut off or changed", ", ".join(wrong), self.repository)
            self._download(wrong, replaces=True)
            wrong = self._find_wrong(wrong)
        if wrong:
            way_out = f"`aiprod pull {self}` replaces it; to serve a file that you have edited, name the folder {self.root} instead"
            raise CheckpointError(f"{self.root / wrong[0]} is cut off, or not as the hub has it; {way_out}")
        return self.local_path

    def fetch_notes(self, files: Collection[str]) -> None:
        """Download those of these files that exist, such as the model card. Nothing depends on them, so the download
        may fail.
        """
        if not has_timed_out_recently() and (wanted := [file for file in files if file in self.sizes]):
            with suppress(CheckpointError):
                self.fetch(wanted)

    def files_here(self) -> list[str]:
        """Return the files below `path` that the cache has, named as in `sizes`."""
        files = files_in_snapshot(cache_of(self.repository), self.commit, self.path)
        return ["" if file == self.local_path else file.relative_to(self.local_path).as_posix() for file in files]

    def _find_wrong(self, paths: Collection[str]) -> list[str]:
        is_pulled = _PULL.get() is not None
        listed = self._listed if is_pulled else cached_listing(self.repository, self.commit)
        with checkpoint_errors(self.root):
            return find_wrong(self.root, [path for path in paths if is_file(self.root / path)], listed, reads_all=is_pulled)

    def _fetch_missing(self, paths: Collection[str]) -> None:
        link_unchanged(self.repository, self.commit, {path: self._listed[path] for path in paths if path in self._listed})
        has_list = bool(cached_listing(self.repository, self.commit))  # the library stores it with any download
        if not has_list or not all(is_file(self.root / path) for path in paths):
            self._download(paths)

    def _download(self, paths: Collection[str], *, replaces: bool = False) -> None:
        from huggingface_hub import snapshot_download

        _warn_of_licence(self.root)
        size = sum(self._listed[path].size for path in paths if path in self._listed and (replaces or not (self.root / path).is_file()))
        with _errors(self.repository):
            under_way = delete_partial_downloads(cache_of(self.repository))  # files that another process is downloading
            _check_free_space(self, size - under_way)
            if size >= LARGE_BYTES:
                CHECK_DOWNLOAD.get()(self.repository, size)
                log.warning("downloading %.1f GB of %s to %s", size / 1e9, self.repository, self.root.parents[1])
            for link in (self.root / path for path in paths if replaces):
                if link.is_symlink() and link.readlink().parent.name != "blobs":  # the library would keep a user's own link
                    link.unlink()
            patterns = list(map(glob.escape, paths))
            snapshot_download(self.repository, revision=self.commit, allow_patterns=patterns, force_download=replaces)


@dataclass
class Pull:
    """The names that `pulling` has resolved, by repository, path and revision, and the commits that they had before."""

    newest: dict[tuple[str, str, str], HubName] = field(default_factory=dict[tuple[str, str, str], HubName])
    former: dict[HubName, HubName] = field(default_factory=dict[HubName, HubName])

    def note(self, name: HubName, revision: str, *, previous: str | None) -> HubName:
        """Record a name's new commit in place of the pinned one, and return the name."""
        self.newest[name.repository, name.path, revision] = name
        if previous:
            self.former[name] = replace(name, commit=previous)
        return name


_PULL = ContextVar[Pull | None]("pull", default=None)


@contextmanager
def pulling() -> Iterator[Pull]:
    """Give names the hub's newest commits inside the block, and replace wrong files. They keep these commits only if it succeeds."""
    token = _PULL.set(pull := Pull())
    try:
        yield pull
    finally:
        _PULL.reset(token)
    for (repository, path, revision), name in pull.newest.items():
        pin_commit(cache_of(repository), path, revision, name.commit)
        note_newest(cache_of(repository), revision, name.commit, replaces=True)


class Fallback(Protocol):
    """Describes models that are neither on the Hub nor in its cache, for commands that only plan."""

    is_used: bool

    def find(self, repository: str, path: str) -> HubName | None: ...


FALLBACK = ContextVar[Fallback | None]("fallback", default=None)
# Gets the repository and the bytes of a large download, and may refuse it by raising.
CHECK_DOWNLOAD = ContextVar[Callable[[str, int], None]]("check_download", default=lambda *_: None)


def plain_name(text: str) -> str:
    """Return the name in the address of a page on the hub, or the snapshot in a model's folder of its cache; else the text."""
    if page := PAGE_URL.fullmatch(text):
        revision = "" if page["revision"] in (None, MAIN) else f"@{unquote(page['revision'])}"
        return f"{page['repository']}{unquote(page['path'] or '').rstrip('/')}{revision}"
    cache = Path(text)
    if cache.name.startswith("models--") and (commit := pinned_commit(cache, "", MAIN) or fullest_commit(cache, "", MAIN)):
        return str(cache / "snapshots" / commit)
    return text


def is_named(text: str) -> bool:
    """Return whether a text names something on the Hub. A path that exists, or starts with an existing folder, does
    not.
    """
    has_form = text.partition("@")[0] in CATALOGUE or any(form.fullmatch(text) for form in (NAME, PAGE_URL))
    return has_form and not os.path.lexists(text.partition("/")[0])


def find_name(text: str) -> HubName | None:
    """Resolve ORG/NAME[/PATH][@REVISION], or a short name, to a commit. None: the text is a local path. Raises
    CheckpointError.
    """
    if not is_named(text):
        return None
    text = plain_name(text)
    short, at, revision = text.partition("@")
    named = NAME.fullmatch(f"{CATALOGUE[short].repository}{at}{revision}" if short in CATALOGUE else text)
    if named is None or ".." in f"{named['path']}/{revision}".split("/"):
        raise CheckpointError(f"{text} is no name on the Hugging Face Hub; write ORG/NAME, ORG/NAME/PATH or ORG/NAME@REVISION")
    repository = named["repository"]
    path = (named["path"] or "").strip("/")
    if COMMIT.fullmatch(revision):
        return HubName(repository, revision, path)
    return _resolve(repository, named["revision"] or MAIN, path)


def _resolve(repository: str, revision: str, path: str) -> HubName:
    """Return the commit that a branch or tag is pinned to, or else ask the Hub. If that fails, try its cache and the
    fallback.
    """
    from huggingface_hub import constants

    cache = cache_of(repository)
    pull = _PULL.get()
    if pull is not None and (known := pull.newest.get((repository, path, revision))):
        return known
    previous = pinned_commit(cache, path, revision)
    if previous and not is_planning():
        pin_commit(cache, path, revision, previous)
    if previous and pull is None:
        return HubName(repository, previous, path)
    fallback = FALLBACK.get() if revision == MAIN else None

    def find_here() -> HubName | None:
        if pull is not None and previous and (brought := externally_downloaded_commit(repository, path, revision, pinned=previous)):
            return pull.note(HubName(repository, brought, path), revision, previous=previous)  # as on a machine without a network
        commit = previous or fullest_commit(cache, path, revision)
        return None if commit is None else HubName(repository, commit, path)

    if has_timed_out_recently() or (fallback and fallback.is_used):
        if here := find_here():
            return here
        if fallback and (found := fallback.find(repository, path)):
            return found
    try:
        newest = _ask_for_newest(repository, revision, path)
    except CheckpointError as error:
        if here := find_here():
            _warn_of_failure(repository, here.commit, error)
            return here
        is_away = isinstance(error, HubAwayError) or constants.HF_HUB_OFFLINE
        if is_away and fallback and (found := fallback.find(repository, path)):
            return found
        raise
    if pull is not None:
        return pull.note(newest, revision, previous=previous)
    note_newest(cache, revision, newest.commit, replaces=False)
    if not is_planning():
        pin_commit(cache, path, revision, newest.commit)
    return newest


def _ask_for_newest(repository: str, revision: str, path: str) -> HubName:
    """Return a name at the Hub's newest commit. Raises CheckpointError, also if that commit lacks the path, so that it
    is not pinned.
    """
    from huggingface_hub import model_info

    with _errors(repository):
        commit = model_info(repository, revision=revision).sha or ""
        if not COMMIT.fullmatch(commit):
            raise ValueError("the answer names no commit")
    name = HubName(repository, commit, path)
    if path:
        _ = name.sizes
    return name


def _warn_of_failure(repository: str, commit: str, error: CheckpointError) -> None:
    from huggingface_hub import constants

    if not constants.HF_HUB_OFFLINE:
        _warn_once(f"{repository} is taken from the cache, at commit {commit}: the hub failed ({_reason_of(error)})")


@cache
def _warn_once(message: str) -> None:
    log.warning("%s", message)


def repository_of(folder: Path) -> str | None:
    """Return ORG/NAME of a snapshot in the hub's cache, and None for any other folder."""
    if not COMMIT.fullmatch(folder.name) or folder.parent.name != "snapshots":
        return None
    return folder.parents[1].name.removeprefix("models--").replace("--", "/")


def pinned(text: str) -> str:
    """Return a name with its commit, so that all who fetch it get the same; a path as it is."""
    return str(find_name(text) or plain_name(text))


def fetch_folder(text: str, *, with_weights: bool = True) -> Path:
    """Return a local folder as it is, or download the top-level files of a model on the Hub."""
    return Path(plain_name(text)) if (name := find_name(text)) is None else fetch_model(name, with_weights=with_weights)


def fetch_model(name: HubName, *, with_weights: bool = True) -> Path:
    """Fetch a model of `transformers`, or only its configs and its tokenizer. Returns its folder."""
    has_safetensors = any(file.endswith(SAFETENSORS_SUFFIX) and "/" not in file for file in name.sizes)
    folder, files = _list_files(name, MODEL_FILES if has_safetensors else (*MODEL_FILES, f"pytorch_model*{PICKLE_SUFFIX}"))
    return folder.fetch([file for file in files if with_weights or not file.endswith((SAFETENSORS_SUFFIX, PICKLE_SUFFIX))])


def fetch_headers(name: HubName) -> tuple[Path, dict[Path, HubName]]:
    """Return a folder in which the LoRAs of a name can be described, and the name of each of their files there.

    Unless all are here already, those files hold headers alone. Whoever computes with one fetches it by its name.
    """
    from huggingface_hub import cached_assets_path, constants

    source, files = _list_files(name, (f"*{SAFETENSORS_SUFFIX}", "*.json"))
    configs = [file for file in files if not file.endswith(SAFETENSORS_SUFFIX)]
    named = {file: replace(source, path=str(PurePosixPath(source.path, file))) for file in files if file not in configs}
    folder = source.fetch(configs)
    if not all(each.local_path.is_file() for each in named.values()):
        with _errors(name.repository, asks=False):
            assets = cached_assets_path("aiprod", name.repository, name.commit, assets_dir=constants.HF_ASSETS_CACHE)
            (folder := assets / source.path).mkdir(parents=True, exist_ok=True)
            for file in (file for file in files if not (folder / file).is_file()):
                if file in named:
                    _write_header(named[file], folder / file)
                else:
                    _write_whole(folder / file, (source.local_path / file).read_bytes())
    return folder, {folder / file: each for file, each in named.items()}


def fetch_header(name: HubName) -> Path:
    """Return a cached safetensors file, or else a file that holds only its header."""
    from huggingface_hub import cached_assets_path, constants

    if name.local_path.is_file():
        return name.local_path
    with _errors(name.repository, asks=False):
        # Apart from the headers of LoRAs, whose folders are listed.
        assets = cached_assets_path("aiprod", name.repository, f"{name.commit}-weights", assets_dir=constants.HF_ASSETS_CACHE)
        if not (file := assets / name.path).is_file():
            file.parent.mkdir(parents=True, exist_ok=True)
            _write_header(name, file)
    return file


def _list_files(name: HubName, patterns: Collection[str]) -> tuple[HubName, list[str]]:
    """Return a folder with its files that match, or the folder of a file with that file and its config."""
    if "" in name.sizes:
        folder = replace(name, path=name.path.rpartition("/")[0])
        file = PurePosixPath(name.path)
        return folder, [each for each in dict.fromkeys((file.name, f"{file.stem}.json", "adapter_config.json")) if each in folder.sizes]
    files = [file for file in name.sizes if "/" not in file and any(fnmatch(file, pattern) for pattern in patterns)]
    if not files:
        folders = sorted({file.rpartition("/")[0] for file in name.sizes if file.endswith(SAFETENSORS_SUFFIX)})
        way_out = f"name one of its folders, such as {PurePosixPath(name.repository, name.path, folders[0])}" if folders else "name another"
        raise CheckpointError(f"{PurePosixPath(name.repository, name.path)} has no {' or '.join(patterns)}; {way_out}")
    return name, files


def _write_header(name: HubName, file: Path) -> None:
    """Write a safetensors file with the header of one on the Hub. The file is sparse, so its tensors take no disk
    space.
    """
    from huggingface_hub import errors, parse_safetensors_file_metadata

    install_timeouts()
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


def _check_free_space(name: HubName, needed: int) -> None:
    folder = next(each for each in (name.root, *name.root.parents) if each.is_dir())
    if needed > (free := shutil.disk_usage(folder).free):
        raise CheckpointError(
            f"{name.repository} needs {needed / 1e9:.1f} GB more, and the cache has room for {free / 1e9:.1f} GB; {FREE_SPACE_HINT}"
        )


@contextmanager
def _errors(repository: str, *, asks: bool = True) -> Iterator[None]:
    """Limit the time of requests if the block always `asks` the hub, and raise CheckpointError for whatever goes wrong with the hub."""
    from huggingface_hub import constants, errors

    try:
        if asks and not constants.HF_HUB_OFFLINE:
            install_timeouts()
        yield
    except AiprodError:
        raise
    except errors.GatedRepoError as error:
        way_out = f"accept its terms at {constants.ENDPOINT}/{repository}, then run `hf auth login` or set HF_TOKEN"
        raise CheckpointError(f"{repository} is gated; {way_out}") from error
    except errors.RevisionNotFoundError as error:
        raise CheckpointError(
            f"{repository} has no such revision; name another after the @, or run `aiprod pull {repository}` for the newest"
        ) from error
    except (errors.RepositoryNotFoundError, errors.HFValidationError) as error:
        near = get_close_matches(repository, [each.repository for each in CATALOGUE.values()], n=1, cutoff=0.75)
        hint = f"did you mean {near[0]}?" if near and near[0] != repository else "for a private one run `hf auth login`;"
        raise CheckpointError(
            f"{repository} is neither a folder here nor a model on the Hugging Face Hub; {hint} `aiprod models` lists known ones"
        ) from error
    except Exception as error:  # also of a proxy that lacks its package, or answers with a page of its own
        if isinstance(error, OSError) and error.errno in (errno.ENOSPC, errno.EDQUOT):
            raise CheckpointError(f"the disk became full while {repository} was fetched; {FREE_SPACE_HINT}") from error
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
