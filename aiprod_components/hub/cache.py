"""Pin models to commits in huggingface_hub's cache, and check the cached files. Nothing here uses the network.

A model's "name" is ORG/NAME[/PATH][@REVISION], where PATH is a path within the repository. Pinning ties a name to one
commit, so that the model does not change between starts.

In the cache, a "ref" is a small file that holds a commit's hash, such as `refs/main`. Other programs update those refs
when they download. So a pin is a ref of our own, `refs/aiprod/PATH@REVISION`. The pin also protects the files, because
`hf cache prune` spares every commit that has a ref.
"""

import hashlib
import os
import re
from collections.abc import Iterable, Mapping
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple
from urllib.parse import quote
from uuid import uuid4

from aiprod_components.files.digests import SHA256, checked_digests, is_as_downloaded, is_planning, read_note

COMMIT = re.compile(r"[0-9a-f]{40}")
MAIN = "main"  # the default revision
OWN_REFS = "aiprod"  # the folder below `refs/` that holds the pins
TENSOR_ENDINGS = (".safetensors", ".bin", ".gguf", ".pth")


class ListedFile(NamedTuple):
    """The Hub's metadata of a file."""

    size: int  # in bytes
    git_id: str  # git's hash of the content; for a file in Git LFS, the hash of the pointer file


def cache_of(repository: str) -> Path:
    """Return the folder of a repository (ORG/NAME) in the cache. Other functions take this folder as `cache`."""
    from huggingface_hub.constants import HF_HUB_CACHE

    return Path(HF_HUB_CACHE).expanduser() / f"models--{repository.replace('/', '--')}"


def cached_listing(repository: str, commit: str, *, local_dir: Path | None = None) -> dict[str, ListedFile]:
    """Return the files of a commit by path, from the listing of files that huggingface_hub caches when it downloads.

    The result is empty if the cache has no listing, as after a download by an older huggingface_hub.
    """
    from huggingface_hub import errors, get_cached_repo_tree

    with suppress(errors.CachedRepoTreeNotFoundError, errors.HFValidationError):
        tree = get_cached_repo_tree(repository, revision=commit, local_dir=local_dir)
        return {file.path: ListedFile(file.size, file.blob_id) for file in tree}
    return {}


def pinned_commit(cache: Path, path: str, revision: str) -> str | None:
    """Return the commit that is pinned for a name, given the name's PATH and REVISION.

    Without a pin, return the commit whose weights another program has downloaded, or None if there is no such commit.
    """
    if own := _read_ref(_own_ref(cache, path, revision)):
        return own
    return _fetched_by_others(cache, path, revision)


def externally_downloaded_commit(repository: str, path: str, revision: str, *, pinned: str) -> str | None:
    """Return a commit other than `pinned` that another program has downloaded for a name, or None.

    The commit counts only if it has all the files that have been downloaded for the pinned commit.
    """
    cache = cache_of(repository)
    theirs = _fetched_by_others(cache, path, revision)
    if theirs is None or theirs == pinned:
        return None
    listed = cached_listing(repository, theirs)
    used = (file.relative_to(cache / "snapshots" / pinned).as_posix() for file in files_in_snapshot(cache, pinned, path))
    # Files that the other commit's listing lacks are not required. Without a listing, all are.
    is_whole = all((cache / "snapshots" / theirs / file).is_file() for file in used if file in listed or not listed)
    return theirs if is_whole else None


def _fetched_by_others(cache: Path, path: str, revision: str) -> str | None:
    theirs = _read_ref(cache / "refs" / revision)
    has_weights = theirs and any(file.name.endswith(TENSOR_ENDINGS) for file in files_in_snapshot(cache, theirs, path))
    return theirs if has_weights else None


def pin_commit(cache: Path, path: str, revision: str, commit: str) -> None:
    """Pin a name to a commit, if the cache is writable."""
    if _read_ref(ref := _own_ref(cache, path, revision)) != commit:
        _write_ref(ref, commit)


def note_newest(cache: Path, revision: str, commit: str, *, replaces: bool) -> None:
    """Write the library's own ref, by which other programs find a commit offline."""
    if replaces or _read_ref(cache / "refs" / revision) is None:
        _write_ref(cache / "refs" / revision, commit)


def fullest_commit(cache: Path, path: str, revision: str) -> str | None:
    """Return the commit for which the most files of a name are cached. One branch or tag never stands in for another."""
    newest = _read_ref(cache / "refs" / revision)
    refs = [ref for ref in (cache / "refs").rglob("*") if ref.name != MAIN and not ref.name.endswith(f"@{MAIN}")]
    others = {each.name for each in cache.glob("snapshots/*")} - set(map(_read_ref, refs)) if revision == MAIN else set[str]()
    sizes: dict[str, int] = {}
    for commit in filter(None, [newest, *sorted(filter(COMMIT.fullmatch, others))]):
        if files := files_in_snapshot(cache, commit, path):
            sizes[commit] = sum(file.stat().st_size for file in files)
    return max(sizes, key=lambda commit: sizes[commit], default=None)


def files_in_snapshot(cache: Path, commit: str, path: str) -> list[Path]:
    local_path = cache / "snapshots" / commit / path
    return [file for file in (local_path, *local_path.rglob("*")) if file.is_file()]


def link_unchanged(repository: str, commit: str, listed: Mapping[str, ListedFile]) -> None:
    """Give a snapshot those of these files that another snapshot has with the same content."""
    snapshots = cache_of(repository) / "snapshots"
    for other in snapshots.glob("*"):
        theirs = cached_listing(repository, other.name) if COMMIT.fullmatch(other.name) else {}
        for path, entry in listed.items():
            twin = other / path
            link = snapshots / commit / path
            with suppress(OSError):  # it is fetched instead
                is_same = theirs[path] == entry if path in theirs else _is_blob_of(twin.readlink().name, entry)
                if is_same and twin.is_file() and twin.readlink().parent.name == "blobs":
                    link.parent.mkdir(parents=True, exist_ok=True)
                    link.symlink_to(twin.readlink())
                    linked_at = twin.lstat().st_mtime_ns  # which `is_as_downloaded` reads
                    os.utime(link, ns=(linked_at, linked_at), follow_symlinks=False)


def find_wrong(root: Path, paths: Iterable[str], listed: Mapping[str, ListedFile], *, reads_all: bool) -> list[str]:
    """Return the files of a snapshot that differ from the Hub's. Without `reads_all`, only files that have changed are
    read.
    """
    wrong = [path for path in paths if path in listed and (root / path).stat().st_size != listed[path].size]
    doubted = [path for path in paths if path not in wrong and (reads_all or not (is_planning() or is_as_downloaded(root / path)))]
    digests = checked_digests([root / path for path in doubted]) if doubted else []
    return wrong + [path for path, digest in zip(doubted, digests, strict=True) if not _is_right(root / path, digest, listed.get(path))]


def are_of_two_versions(shards: Iterable[Path]) -> bool:
    """Return whether an interrupted `hf download` has left these shards mixed from different commits."""
    notes = [note for note in map(read_note, shards) if note is not None]
    if len(commits := {note.commit for note in notes}) < 2:
        return False
    lists = [cached_listing("any/name", commit, local_dir=notes[0].root) for commit in commits]
    return all(
        listed and not all(each.path in listed and _is_blob_of(each.digest, listed[each.path]) for each in notes) for listed in lists
    )


def _is_right(file: Path, digest: str, entry: ListedFile | None) -> bool:
    """Compare a file with the name of its blob, or else with the hub's list. A mirror may name blobs in a way that tells nothing."""
    blob = file.readlink() if file.is_symlink() else file
    if blob.parent.name == "blobs" and SHA256.fullmatch(blob.name):
        return digest == blob.name
    if entry is None or (blob.parent.name == "blobs" and blob.name != entry.git_id):
        return True
    if _is_blob_of(digest, entry):
        return True
    with file.open("rb") as content:
        return hashlib.file_digest(content, lambda: hashlib.sha1(b"blob %d\0" % entry.size)).hexdigest() == entry.git_id


def _is_blob_of(name: str, entry: ListedFile) -> bool:
    """Return whether the name of a blob, which is a hash, is that of a listed file."""
    pointer = f"version https://git-lfs.github.com/spec/v1\noid sha256:{name}\nsize {entry.size}\n".encode()
    return entry.git_id in (name, hashlib.sha1(b"blob %d\0" % len(pointer) + pointer).hexdigest())


def _own_ref(cache: Path, path: str, revision: str) -> Path:
    return cache / "refs" / OWN_REFS / f"{quote(path, safe='')}@{quote(revision, safe='')}"


def _read_ref(ref: Path) -> str | None:
    with suppress(OSError, ValueError):
        return commit if COMMIT.fullmatch(commit := ref.read_text().strip()) else None
    return None


def _write_ref(ref: Path, commit: str) -> None:
    with suppress(OSError):
        ref.parent.mkdir(parents=True, exist_ok=True)
        (partial := ref.with_name(f".{uuid4().hex}")).write_text(commit)
        partial.replace(ref)
