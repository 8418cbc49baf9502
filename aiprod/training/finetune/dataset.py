"""Check a fine-tuning run's clips, record them in its folder, and recognize them when the run resumes.

A run identifies its dataset by the content, captions and buckets (training sizes) of the clips that it uses. Paths,
names, order and files that are left out do not matter. So two runs with the same clips take the same steps.

The clips are recorded in the run's data.jsonl at each start.
"""

from collections import Counter, defaultdict
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import AbstractContextManager
from dataclasses import asdict, replace
from pathlib import Path
from typing import Any, Protocol

from aiprod.training.data.buckets import make_buckets
from aiprod.training.data.cache import default_inspection_cache
from aiprod.training.data.check import Clip, check_clips
from aiprod.training.data.prompts import as_prompt, with_prompts
from aiprod.training.data.rows import Row, check_text_encoding, normalize_caption, read_rows
from aiprod.training.data.triggers import TRIGGER_PLACEHOLDER
from aiprod.training.engine.starts import CLIPS_FILE, RECIPE_FILE, clip_key, read_recorded_clips, write_recorded_clips
from aiprod.training.finetune.recipe import TuningRecipe
from aiprod_components.errors import InvalidRequestError, shown
from aiprod_components.families.base import Family
from aiprod_components.files.config_files import read_yaml
from aiprod_components.files.presence import exists, is_file
from aiprod_components.values import VideoShape

MAX_SHOWN_NOTES = 5  # max number of clips whose notes are printed; `aiprod data check` shows all

ClipRecord = dict[str, Any]  # one line of the run's data.jsonl, which describes a clip


class Watcher(Protocol):
    """Shows a run's messages and progress to the user."""

    def say(self, text: str) -> None: ...

    def warn(self, text: str) -> None:
        """Show a warning. Unlike `say`, this is shown even if ordinary messages are turned off."""
        ...

    def progress_bar(self, what: str, total: int) -> AbstractContextManager[Callable[[int], None]]:
        """Show a progress bar inside the block. It yields a function that takes the number of items done."""
        ...


def check_dataset(recipe: TuningRecipe, family: Family, watcher: Watcher, *, folder: Path) -> list[Clip]:
    """Read and check all clips for the run in `folder`, which may be new or resumed.

    Raises InvalidRequestError if no clip can be used, or if clips of a new run lack captions.
    """
    is_resumed = is_file(folder / CLIPS_FILE)
    if is_resumed and not exists(Path(recipe.data)):
        raise InvalidRequestError(
            f"{recipe.data} does not exist; name the place that the clips have now: aiprod train {folder} data=CLIPS", field="data"
        )
    rows = read_rows(Path(recipe.data), encoding=recipe.encoding)  # a row has one clip's file and caption
    rows = [with_prompts(row, family, trigger=recipe.trigger, default_caption=recipe.caption) for row in rows]
    recorded = read_recorded_clips(folder)  # the clips of the run's previous start; empty for a new run
    # A row that selects a time range or a crop of its file is normally left out, because training does not cut files.
    # But if this run has already trained on the whole file, the run keeps using that file.
    rows = allow_recorded_files(rows, recorded)
    # `directory` is where the run was begun. Only recipes of early releases lack it. Those releases read captions by
    # other rules, so such a run continues with the captions that it has recorded.
    if is_resumed and recipe.directory is None:
        rows = list(_with_recorded_captions(rows, Path(recipe.data), folder=folder))
    check_text_encoding(rows, recorded=recorded)
    with watcher.progress_bar("checking clips", len(rows)) as watch:
        clips = check_clips(
            rows,
            make_buckets(family, largest=VideoShape(**recipe.size.model_dump())),
            inspection_cache=default_inspection_cache(),
            needs_reference=recipe.reference is not None and recipe.reference.control == "video",
            audio=recipe.sound,
            in_spans=recipe.long_clips != "beginning",
            watch=watch,
        )
    trains_only_audio_layers = recipe.sound and recipe.kind != "full" and set(recipe.layers) == {"sound"}
    if trains_only_audio_layers:
        reason = "has no audio, and only the audio layers are trained"
        clips = [clip if clip.with_audio or clip.bucket is None else clip.left_out(reason) for clip in clips]
    check_new_encoding(clips, recipe.encoding, folder=folder)
    if not is_resumed:
        check_captions(clips)
    elif recipe.directory is not None:
        check_captions([clip for clip in clips if clip.bucket is not None])  # the plan lists new files without a caption as left out
    if all(clip.bucket is None for clip in clips):
        raise InvalidRequestError(f"{recipe.data}: no clip can be used; {clips[0].row.name} {clips[0].reason}", field="data")
    noted = [clip.row for clip in clips if clip.bucket is not None and clip.row.notes]
    for row in noted[:MAX_SHOWN_NOTES]:
        watcher.say(f"{row.name}: {'; '.join(row.notes)}")
    if len(noted) > MAX_SHOWN_NOTES:
        watcher.say(f"{len(noted) - MAX_SHOWN_NOTES} more captions have notes; `aiprod data check` shows them")
    return clips


def check_new_encoding(clips: Sequence[Clip], encoding: str | None, *, folder: Path) -> None:
    """Raise InvalidRequestError if an encoding that a begun run is given turns its captions into other text."""
    if encoding is None or not is_file(folder / CLIPS_FILE) or read_yaml(folder / RECIPE_FILE).content.get("encoding") == encoding:
        return
    trained = defaultdict[str, list[str]](list)
    for line in read_recorded_clips(folder):
        if line.get("reason") is None:  # the run of a new model notes `captions`, and that of a LoRA the other two
            trained[line["digest"]] += line.get("captions") or [line.get("caption", ""), *line.get("other_captions", ())]
    for clip in clips:
        before = trained.get(clip.digest) if clip.bucket is not None else None
        if before and (other := next((text for text in clip.row.captions if not text.isascii() and text not in before), None)):
            raise InvalidRequestError(
                f"with --encoding {encoding}, {clip.row.name} has the caption {shown(other)}, but the run began with {shown(before[0])}; "
                "name the encoding that gives that text, or to train on the new one, write "
                f"`encoding: {encoding}` in {folder / RECIPE_FILE}",
                field="encoding",
            )


def allow_recorded_files(rows: Sequence[Row], noted: Sequence[Mapping[str, Any]]) -> list[Row]:
    """Let a run go on with the files that it has used, also where their rows choose a part of them."""
    used = {line["video"] for line in noted if line.get("reason") is None}
    return [replace(row, part=()) if row.part and row.name in used else row for row in rows]


def _with_recorded_captions(rows: Sequence[Row], data: Path, *, folder: Path) -> Iterator[Row]:
    """Yield the rows of an early run, whose recipe has no directory, with the captions that it noted, and no mask or reference more.

    It read its clips by other rules: without a folder's table, with a list as one caption, and with AIPROD's own output.
    """
    lines = read_recorded_clips(folder)
    times = Counter(normalize_caption(line["video"]) for line in lines)
    noted = {name: line for line in lines if line["bucket"] is not None and times[name := normalize_caption(line["video"])] == 1}
    named = {normalize_caption(row.name): row for row in reversed(rows)}
    for name, line in noted.items():
        if name not in named and not is_file(data / line["video"]):
            continue
        row = named.get(name) or Row(name, data / line["video"], line["caption"])
        reference, mask = (file if line.get(kind, True) else None for kind, file in (("reference", row.reference), ("mask", row.mask)))
        notes = row.notes if row.captions == (line["caption"],) else ("keeps the caption that the run began with",)
        yield Row(row.name, row.video, line["caption"], reference, mask, notes=notes)
    yield from (row for row in rows if normalize_caption(row.name) not in noted)


def check_captions(clips: Sequence[Clip]) -> None:
    """Raise InvalidRequestError for clips without a caption, which would vanish, and for a placeholder that would be trained."""
    if wordless := [clip.row for clip in clips if clip.info is not None and not clip.row.caption]:
        raise InvalidRequestError(
            f"{len(wordless)} of {len(clips)} clips have no caption, such as {wordless[0].name}; run `aiprod data caption`, give them one "
            f"with --caption, or take them away{''.join(f'; {note}' for note in wordless[0].notes)}",
            field="caption",
        )
    if unfilled := [clip.row.name for clip in clips if clip.bucket is not None and any(map(TRIGGER_PLACEHOLDER.search, clip.row.captions))]:
        raise InvalidRequestError(f"the caption of {unfilled[0]} has [trigger]; name the word for it with --trigger", field="trigger")


def record_clips(clips: Sequence[Clip], folder: Path) -> None:
    write_recorded_clips(clip_records(clips), folder)


def clip_records(clips: Sequence[Clip]) -> list[ClipRecord]:
    """Return what the steps of a run depend on, for each clip."""
    return [_noted(clip) for clip in clips]


def read_used_clips(folder: Path) -> list[ClipRecord]:
    """Return what a run has noted of the clips that it uses."""
    return [row for row in read_recorded_clips(folder) if row["bucket"] is not None]


def order_as_last_start(clips: Sequence[Clip], recipe: TuningRecipe, family: Family, *, folder: Path) -> list[Clip]:
    """Return the clips in the order and with the captions of the run's last start. Those that are new or changed follow them."""
    if not is_file(folder / CLIPS_FILE):
        return list(clips)
    then = read_used_clips(folder)
    key = clip_key(then)
    here = defaultdict[str, list[Clip]](list)
    for clip in (clip for clip in clips if clip.bucket is not None):
        here[key(_noted(clip))].append(clip)
    found = list[Clip]()
    for row in then:
        # Early runs took a part of a word for the trigger, and kept [trigger] and captions of any length.
        prompt = as_prompt(row["caption"].removeprefix(f"{recipe.trigger}, "), family, trigger=recipe.trigger)
        if same := here[key(row)] or here[key(row | {"caption": prompt})]:
            clip = same.pop(0)
            found.append(replace(clip, row=replace(clip.row, caption=row["caption"], other_captions=tuple(row.get("other_captions", ())))))
    new = [clip for same in here.values() for clip in same]
    return [*found, *new, *(clip for clip in clips if clip.bucket is None)]


def _noted(clip: Clip) -> ClipRecord:
    return {
        "video": clip.row.name,
        "digest": clip.digest,
        "caption": clip.row.caption,
        "other_captions": list(clip.row.other_captions),
        "bucket": None if clip.bucket is None else asdict(clip.bucket),
        "reason": clip.reason or None,
        "with_sound": clip.with_audio,
        "reference": None,
        "mask": None,
        **clip.companion_digests,
    }
