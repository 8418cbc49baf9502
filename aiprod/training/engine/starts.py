"""Record a training run's settings and clips in the run's folder at each start, and log what differs from the previous start.

Resuming a run counts as a start.
"""

import json
import shlex
from collections import defaultdict
from collections.abc import Callable, Iterator, Mapping, Sequence
from datetime import UTC, datetime
from pathlib import Path
from typing import Any, cast

import yaml

from aiprod_components.errors import InvalidRequestError
from aiprod_components.files.config_files import read_yaml
from aiprod_components.files.presence import exists, is_file
from aiprod_components.files.user_files import is_same_file, write_file

RECIPE_FILE = "recipe.yaml"  # the run's settings
CLIPS_FILE = "data.jsonl"  # the clips at the last start, one `RecordedClip` per line
CHANGES_FILE = "changes.jsonl"  # one line for each start at which settings or clips had changed
# The files and folders that both fine-tuning and pretraining write into a run's folder.
RUN_FILES = (RECIPE_FILE, CLIPS_FILE, CHANGES_FILE, "report.html", "samples", "tensorboard", "workers.jsonl")
# The keys of a `RecordedClip` that are ignored when two starts are compared, since their values do not affect the training.
NOT_COMPARED = ("video", "reason")

# A line of data.jsonl. It has a clip's name (`video`), its hash (`digest`) and its captions.
# If the clip is left out of the training, `reason` says why.
RecordedClip = Mapping[str, Any]


def is_run(folder: Path) -> bool:
    return is_file(folder / RECIPE_FILE)


def check_own_folder(run: Path, folder: Path | None) -> None:
    """Raise InvalidRequestError if a command resumes a run and names another folder for it."""
    if folder is not None and folder.resolve() != run.resolve():
        raise InvalidRequestError(f"{run} is a run, and goes on in its own folder; leave --folder out", field="folder")


def read_recorded_clips(folder: Path) -> list[dict[str, Any]]:
    """Return the clips that were recorded when the run last started; an empty list for a new run."""
    if not is_file(folder / CLIPS_FILE):
        return []
    # Split as bytes: `str.splitlines` would also split at U+2028, which a caption may contain.
    lines = (folder / CLIPS_FILE).read_bytes().splitlines()
    return [json.loads(line) for line in lines]


def write_settings(settings: Mapping[str, Any], folder: Path) -> None:
    folder.mkdir(parents=True, exist_ok=True)
    # Do not rewrite an unchanged file, which may have the user's comments.
    if is_run(folder) and read_yaml(folder / RECIPE_FILE).content == settings:
        return
    write_file(folder / RECIPE_FILE, yaml.safe_dump(dict(settings), sort_keys=False, allow_unicode=True, width=140))


def write_recorded_clips(rows: Sequence[RecordedClip], folder: Path) -> None:
    write_file(folder / CLIPS_FILE, "".join(json.dumps(row) + "\n" for row in rows))


def record_start(settings: Mapping[str, Any], rows: Sequence[RecordedClip], folder: Path, *, steps: Mapping[str, int]) -> list[str]:
    """Record the settings and the clips, and return sentences about what has changed since the last start.

    `steps` has the number of steps taken so far, for each separately trained part of the run.
    """
    changed: dict[str, tuple[Any, Any]] = {}
    clips: dict[str, list[str]] = {}
    if any(steps.values()) and is_run(folder):
        previous, current = (dict(_flattened(each)) for each in (read_yaml(folder / RECIPE_FILE).content, settings))
        changed = {name: (previous[name], current[name]) for name in current if name in previous and previous[name] != current[name]}
        clips = _compare_clips(read_recorded_clips(folder), rows)
    if changed or clips:
        record = {"time": datetime.now(UTC).isoformat(timespec="seconds"), "steps": steps, "settings": changed, "clips": clips}
        earlier = (folder / CHANGES_FILE).read_text(encoding="utf-8") if is_file(folder / CHANGES_FILE) else ""
        write_file(folder / CHANGES_FILE, earlier + json.dumps(record) + "\n")
    write_settings(settings, folder)
    write_recorded_clips(rows, folder)
    return [
        *(f"{name.removeprefix('parts.')} changes from {before} to {after}" for name, (before, after) in changed.items()),
        *(f"clips that are {kind} since the last start: {len(names)}, such as {names[0]}" for kind, names in clips.items()),
    ]


def unseen_clips(rows: Sequence[RecordedClip], folder: Path, *, steps: Mapping[str, int]) -> dict[str, list[str]]:
    """Return the names of the clips that are new, gone or changed since the last step, also where a start has noted them."""
    unseen = _compare_clips(read_recorded_clips(folder), rows)
    for line in (folder / CHANGES_FILE).read_bytes().splitlines() if is_file(folder / CHANGES_FILE) else ():
        if (record := json.loads(line))["steps"] == steps:
            unseen |= {kind: [*unseen.get(kind, ()), *names] for kind, names in record["clips"].items()}
    return unseen


def describe_unseen(unseen: Mapping[str, Sequence[str]]) -> str:
    kind, names = next(iter(unseen.items()))
    return f"{names[0]} is {kind}" if len(names) == 1 else f"{len(names)} clips are {kind}, such as {names[0]}"


def check_same_dataset(rows: Sequence[RecordedClip], folder: Path, *, data: str, begun_on: str) -> None:
    """Raise InvalidRequestError unless the clips that a command names are those of the run in this folder, which has taken steps.

    They are if half of them are known. While the run's own are still where they were, those of another place must be an exact copy.
    """
    noted = read_recorded_clips(folder)
    previous, current = ({row["digest"] for row in each if row.get("reason") is None} for each in (noted, rows))
    is_beside = exists(Path(begun_on)) and not is_same_file(Path(begun_on), Path(data))
    if 2 * len(previous & current) < min(len(previous), len(current)) or (is_beside and _compare_clips(noted, rows)):
        resume_command = shlex.join(["aiprod", "train", str(folder), f"data={data}"])
        raise InvalidRequestError(
            f"{folder} has learnt other clips than those of {data}; add --folder ANOTHER to begin a new run, or let it go on with "
            f"these: {resume_command}",
            field="folder",
        )


def _flattened(settings: Any, prefix: str = "") -> Iterator[tuple[str, Any]]:
    for name, value in cast(Mapping[str, Any], settings).items():
        if isinstance(value, Mapping):
            yield from _flattened(value, f"{prefix}{name}.")
        else:
            yield f"{prefix}{name}", value


def clip_key(noted: Sequence[RecordedClip]) -> Callable[[RecordedClip], str]:
    """Return a function that gives two rows the same key if they train the same.

    Only the fields of the `noted` rows count, since earlier releases noted fewer.
    """
    compared = sorted({name for row in noted for name in row}.difference(NOT_COMPARED))
    return lambda row: json.dumps([row.get(name) for name in compared], sort_keys=True)


def _compare_clips(then: Sequence[RecordedClip], now: Sequence[RecordedClip]) -> dict[str, list[str]]:
    """Return the names of the used clips that are new, gone, or changed in what is trained of them, such as their captions."""
    key = clip_key(then)

    def by_content(rows: Sequence[RecordedClip]) -> dict[str, dict[str, str]]:
        found = defaultdict[str, dict[str, str]](dict)
        for row in rows:
            if row.get("reason") is None:
                found[row["digest"]][key(row)] = row["video"]
        return found

    before = by_content(then)
    after = by_content(now)
    kinds = {
        "new": [after[digest] for digest in after.keys() - before.keys()],
        "gone": [before[digest] for digest in before.keys() - after.keys()],
        "changed": [after[digest] for digest in after.keys() & before.keys() if after[digest].keys() != before[digest].keys()],
    }
    return {kind: sorted({name for each in found for name in each.values()}) for kind, found in kinds.items() if found}
