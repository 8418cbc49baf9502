"""Upload files to the Hugging Face Hub, without making them public by accident or replacing what others wrote there."""

import hashlib
import json
from collections.abc import Mapping
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from tempfile import TemporaryDirectory

from huggingface_hub import CommitOperationAdd, HfApi, ModelInfo
from huggingface_hub.errors import RemoteEntryNotFoundError
from pydantic import TypeAdapter, ValidationError

from aiprod.training.model_upload import MODEL_CARD_FILE
from aiprod_components.errors import InvalidRequestError
from aiprod_components.files.digests import digest_of_file

MANIFEST = ".aiprod-published.json"  # a file in the repository with the SHA-256 of each file that AIPROD uploaded


@dataclass(frozen=True)
class Upload:
    """Describes the commit that an upload made."""

    commit_url: str
    files: list[str]  # paths of the uploaded files in the repository
    is_private: bool
    has_foreign_model_card: bool  # the repository has a model card that AIPROD did not write, which was kept


def upload(api: HfApi, repository: str, files: Mapping[str, Path | bytes], *, public: bool, replace: bool) -> Upload:
    """Upload `files`, keyed by their path in the repository, in one commit.

    A file in the repository is "foreign" if AIPROD did not upload it. Only with `replace` are foreign files overwritten.
    Without `replace`, a foreign model card is kept, and ours is left out of the commit.

    Raises InvalidRequestError if any other foreign file is in the way, or if the repository is public but `public` is False.
    """
    api.create_repo(repository, private=not public, exist_ok=True)
    info = api.model_info(repository, files_metadata=True)
    if not public and not info.private:
        raise InvalidRequestError(
            f"{repository} is public, so everybody would see these files; add --public, or name another repository with --to",
            field="public",
        )
    digests = {name: _digest_of(content) for name, content in files.items()}
    with TemporaryDirectory() as folder:
        remote = _Remote(api, info, Path(folder))
        written = remote.read_manifest()
        # A remote file is no obstacle if it is missing (None), equals the new file, or is unchanged since our last upload.
        foreign = [] if replace else [name for name in files if remote.digest_of(name) not in (None, digests[name], written.get(name))]
    if in_the_way := [name for name in foreign if name != MODEL_CARD_FILE]:
        raise InvalidRequestError(
            f"{repository} has another {', '.join(in_the_way)}, which this command is not known to have uploaded; add --replace, or name "
            "another repository with --to",
            field="replace",
        )
    names = [name for name in files if name not in foreign]
    manifest = json.dumps(written | {name: digests[name] for name in names}, indent=2, sort_keys=True)
    operations = [*(CommitOperationAdd(name, files[name]) for name in names), CommitOperationAdd(MANIFEST, manifest.encode())]
    # Naming the parent commit makes the upload fail if somebody has changed the repository meanwhile.
    commit = api.create_commit(repository, operations, commit_message="Add weights that were trained with AIPROD", parent_commit=info.sha)
    return Upload(commit.commit_url, names, bool(info.private), MODEL_CARD_FILE in foreign)


def _digest_of(content: Path | bytes) -> str:
    return hashlib.sha256(content).hexdigest() if isinstance(content, bytes) else digest_of_file(content)


class _Remote:
    """Reads the files of a repository at one commit. Small ones are downloaded into `folder`."""

    def __init__(self, api: HfApi, info: ModelInfo, folder: Path) -> None:
        self._api = api
        self._info = info
        self._folder = folder
        self._files = {file.rfilename: file for file in info.siblings or ()}

    def read_manifest(self) -> dict[str, str]:
        with suppress(ValidationError):  # a damaged one proves nothing
            return TypeAdapter(dict[str, str]).validate_json(self._read(MANIFEST) or b"{}")
        return {}

    def digest_of(self, name: str) -> str | None:
        if name in self._files and (large := self._files[name].lfs) is not None:
            return large.sha256
        content = self._read(name)
        return None if content is None else _digest_of(content)

    def _read(self, name: str) -> bytes | None:
        if name not in self._files:
            return None
        try:
            file = self._api.hf_hub_download(self._info.id, name, revision=self._info.sha, local_dir=self._folder)
        except RemoteEntryNotFoundError:
            return None
        return Path(file).read_bytes()
