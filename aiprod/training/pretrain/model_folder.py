"""Assemble a complete model from the weights that a pretraining run has trained so far.

A run trains one "part" (a network or a training phase) after another. The weights of finished parts go to two places.
They are linked into the run's own model folder, from which the next part loads the networks that it needs.
They are also copied to the user's output folder.
"""

import filecmp
import glob
import json
import shutil
from collections.abc import Collection, Iterable, Mapping
from contextlib import ExitStack
from pathlib import Path

from aiprod.training.pretrain.progress import INSTALLED_FILE, SAMPLES_FOLDER, SET_ASIDE_FOLDER, WEIGHTS_FOLDER, Progress
from aiprod_components.errors import InvalidRequestError
from aiprod_components.families.model_file import MAGNITUDES_FILE, MODEL_FILE
from aiprod_components.files.digests import digest_of_file
from aiprod_components.files.presence import exists, is_file, walk_files
from aiprod_components.files.user_files import PARTIAL_FILE_NAME, remove_partials, replacing, sync, write_file, write_new

# Glob patterns of the folders in which parts have saved weights, relative to the run's folder (see `progress.py`).
# `PART/round-2` is a part's second round of training. `SET_ASIDE_FOLDER` holds parts that were started over.
ROUND_FOLDER_GLOBS = ("*", "*/round-*", f"{SET_ASIDE_FOLDER}/*/*", f"{SET_ASIDE_FOLDER}/*/*/round-*")
NETWORK_ENDINGS = (".safetensors", ".json")  # of a network's weights and of its config


def files_in(folders: Iterable[Path]) -> dict[Path, Path]:
    """Return the files below these folders, by their path relative to the folder. If a path occurs twice, the later folder wins."""
    return {file.relative_to(folder): file for folder in folders for file in sorted(walk_files(folder))}


def link_all(folders: Iterable[Path], model: Path) -> None:
    """Make the folder `model` hold exactly the networks of `folders`: as hard links, or as copies where links are unsupported."""
    files = files_in(folders)
    for path, file in files_in([model]).items():
        # A file is outdated if it differs from the file with the same relative path in `folders`.
        # If `folders` have no such file, only weights and JSON files count as outdated.
        is_outdated = not filecmp.cmp(files[path], file) if path in files else path.suffix in NETWORK_ENDINGS
        if is_outdated or PARTIAL_FILE_NAME.fullmatch(path.name):
            file.unlink()
    for path, file in files.items():
        if not exists(target := model / path):
            target.parent.mkdir(parents=True, exist_ok=True)
            try:
                target.hardlink_to(file)
            except OSError:
                with replacing(target) as partial:
                    shutil.copy2(file, partial)


class ModelFolder:
    """Manages the output folder, from which the model is served.

    A file there is replaced or deleted only if the run wrote it and nobody has edited it since. To tell, the run
    records the digests of the files that it writes.
    """

    def __init__(self, output: Path, progress: Progress) -> None:
        self._output = output
        self._progress = progress
        self._record_file = progress.folder / INSTALLED_FILE
        self._digests: dict[str, str] = json.loads(self._record_file.read_bytes()) if is_file(self._record_file) else {}

    def adopt(self) -> None:
        """Create the record of digests if it is missing. Older releases kept none, so the run's current weights count as installed."""
        if not is_file(self._record_file):
            self._record_digests({name.as_posix(): digest_of_file(file) for name, file in files_in([self._progress.model]).items()})

    def is_foreign(self, name: str) -> bool:
        """Return whether the output has a file of this name that the run did not write, or that was edited since."""
        if not exists(file := self._output / name):
            return False
        round_files = (
            own for pattern in ROUND_FOLDER_GLOBS for own in self._progress.folder.glob(f"{pattern}/{WEIGHTS_FOLDER}/{glob.escape(name)}")
        )
        own = (each for each in (self._progress.model / name, *round_files) if each.is_file())
        return not (file.is_file() and (any(filecmp.cmp(file, each) for each in own) or digest_of_file(file) == self._digests.get(name)))

    def check_replaceable(self, names: Iterable[str]) -> None:
        """Raise InvalidRequestError if one of these files, which the run will write anew, is the user's."""
        if name := next(filter(self.is_foreign, names), None):
            message = f"{self._output / name} has been edited or was not written by this run, and would be replaced; move it away"
            raise InvalidRequestError(message, field="output")

    def install(self, *, replaceable_sigmas: Collection[tuple[float, ...]] | None = None) -> None:
        """Copy the run's latest files that the folder lacks, or has otherwise. An edited one stays while the run has no newer one.

        A server may read the folder meanwhile, so all are copied before the first takes its place.
        An edited `model.json` gets new `refinement_sigmas` only if its own are among `replaceable_sigmas` (None: any are).
        """
        files = {name.as_posix(): file for name, file in files_in([self._progress.model]).items()}
        differing = {name: file for name, file in files.items() if not self._has(name, file)}
        edited = set(filter(self.is_foreign, differing))
        outdated = {name for name in edited if digest_of_file(files[name]) != self._digests.get(name)}
        self.check_replaceable(sorted(outdated - {MODEL_FILE, MAGNITUDES_FILE}))
        for folder in {(self._output / name).parent for name in files}:
            remove_partials(folder)
        with ExitStack() as renamed_at_end:
            for name in differing.keys() - edited:
                (self._output / name).parent.mkdir(parents=True, exist_ok=True)
                partial = renamed_at_end.enter_context(replacing(self._output / name))
                shutil.copy2(files[name], partial)  # with its time, by which the next comparison needs no reading
                partial.chmod(0o644)  # safetensors lets only the owner read, and a server may be another user
                sync(partial)
        if MODEL_FILE in outdated:  # the only field that a run can change
            levels = {"refinement_sigmas": json.loads(files[MODEL_FILE].read_bytes())["refinement_sigmas"]}
            content = json.loads((self._output / MODEL_FILE).read_bytes())
            if replaceable_sigmas is None or tuple(content.get("refinement_sigmas", ())) in replaceable_sigmas:
                write_file(self._output / MODEL_FILE, json.dumps(content | levels, indent=2))
        self._record_digests({name: digest_of_file(file) for name, file in files.items()})

    def orphaned_files(self) -> list[str]:
        """Return the installed files of networks that the run has set aside, and has not trained again yet."""
        orphans = (name for name in self._digests if name.endswith(NETWORK_ENDINGS) and not exists(self._progress.model / name))
        return [name for name in orphans if name != MAGNITUDES_FILE and exists(self._output / name) and not self.is_foreign(name)]

    def remove(self, names: Iterable[str]) -> None:
        """Delete those of these files that are the run's own."""
        for name in names:
            if not self.is_foreign(name):
                (self._output / name).unlink(missing_ok=True)

    def replace_samples(self, videos: Iterable[bytes]) -> list[str]:
        """Write the model card's videos in place of the earlier ones, and return their names."""
        self.remove([name for name in self._digests if name.startswith(f"{SAMPLES_FOLDER}/")])
        names = list[str]()
        for number, video in enumerate(videos):
            (self._output / SAMPLES_FOLDER).mkdir(exist_ok=True)
            file = write_new(self._output / SAMPLES_FOLDER / f"{number}.mp4", video)
            names.append(f"{SAMPLES_FOLDER}/{file.name}")
            self._record_digests({names[-1]: digest_of_file(file)})
        return names

    def _has(self, name: str, file: Path) -> bool:
        return (self._output / name).is_file() and filecmp.cmp(file, self._output / name)

    def _record_digests(self, digests: Mapping[str, str]) -> None:
        self._digests |= digests
        write_file(self._record_file, json.dumps(self._digests, indent=2))
