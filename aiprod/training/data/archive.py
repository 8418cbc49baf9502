"""Split a long source video (a "film"), or a folder of them, into training clips. Several films are split in parallel.

The folder OUTPUT/.aiprod-split/ has a record for each film, named after a hash of the film's content. So running the
command again continues where it stopped, even if films were renamed or added meanwhile.
"""

import glob
import re
import threading
from collections import defaultdict
from collections.abc import Callable, Generator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from dataclasses import asdict, dataclass
from functools import cached_property, partial
from itertools import count, takewhile
from pathlib import Path
from typing import Any

from aiprod.training.data.files import is_side_file, list_files, printable_name
from aiprod.training.data.layout import NON_CLIP_ENDINGS, TABLE_ENDINGS
from aiprod.training.data.rows import TEXT_TABLES, VIDEO_LISTS
from aiprod.training.data.shards import MapShards
from aiprod.training.data.split import SplitSummary, split_video
from aiprod_components.devices.cores import usable_cores
from aiprod_components.errors import CancelledError, InvalidMediaError, InvalidRequestError
from aiprod_components.families.fingerprint import sampled_digest
from aiprod_components.files.presence import exists, is_dir, is_file, list_matches
from aiprod_components.files.user_files import write_file
from aiprod_components.files.written_values import Strict
from aiprod_components.media.films import is_image
from aiprod_components.media.readers.film_formats import FILM_ENDINGS

RECORDS_FOLDER = ".aiprod-split"  # the subfolder of the output that has one `Record` file per film


class Record(Strict):
    """Records the settings with which one film is split, and the result."""

    prefix: str  # the film's clips are PREFIX-0001.mp4 and so on, relative to the output folder
    # The prefixes from earlier splits of this film with other settings, whose clips have been deleted. The captions of
    # those clips may still exist. So these prefixes are never reused: a new clip would get an old caption.
    earlier: tuple[str, ...] = ()
    longest: float  # max duration of a clip, in seconds
    side: int  # max length of a clip's shorter side, in pixels
    outcome: dict[str, Any] | None = None  # a `SplitSummary` as a dict; None until the whole film is split


@dataclass(frozen=True)
class SplitResult:
    """Holds one film's clips, and the error that stopped the splitting, if any."""

    film: Path
    clips: Sequence[Path] = ()
    outcome: SplitSummary | None = None
    error: InvalidMediaError | None = None
    was_done: bool = False  # an earlier run of the command had made the clips already


def list_source_videos(source: Path, output: Path) -> list[Path]:
    """Return the films below the folder `source`, or `source` itself if it is a file.

    Raises InvalidRequestError if the folder has no films, or is also the output folder.
    """
    if not is_dir(source):
        return [source]
    output_folder = output.resolve()
    if output_folder == source.resolve():
        raise InvalidRequestError(f"the clips would lie among the films of {source}; name another folder with -o", field="output")
    # Files in the output folder are clips, so skip them. But if the source folder is inside the output folder, skip nothing.
    is_source_in_output = source.resolve().is_relative_to(output_folder)
    files = [file for file in list_files(source) if is_source_in_output or not file.resolve().is_relative_to(output_folder)]
    # The films' paths without their endings. They identify the extra files that cameras write, such as NAME.THM beside NAME.MP4.
    stems = {file.with_suffix("") for file in files if file.suffix.lower() in FILM_ENDINGS}
    films = sorted(file for file in files if file.suffix.lower() in FILM_ENDINGS or _may_be_video(file, stems))
    if not films:
        raise InvalidRequestError(f"{source} has no films; name a video, or a folder of them", field="film")
    return films


def _may_be_video(file: Path, stems: set[Path]) -> bool:
    """Return whether a file with an unknown ending may be a video. Such files are tried, so that unsupported formats are reported."""
    is_other = file.suffix.lower() in NON_CLIP_ENDINGS or is_image(file)
    return not is_other and not is_side_file(file, has_namesake=file.with_suffix("") in stems)


def split_videos(
    films: Sequence[Path],
    output: Path,
    *,
    source_root: Path,
    longest: float,
    side: int,
    watch: Callable[[float], None],
    workers: MapShards | None = None,
) -> Generator[SplitResult]:
    """Divide films on all cores, or by `workers`, and yield each. Their subfolders below `source_root` are repeated in the output.

    `watch` is told the seconds of film that were read here. Raises InvalidRequestError before it would overwrite or mix clips.
    """
    records = _Records(output, longest=longest, side=side)
    plans = [records.plan(film, film.relative_to(source_root).with_suffix("")) for film in films]
    yield from (plan for plan in plans if isinstance(plan, SplitResult))
    orders = [plan for plan in plans if isinstance(plan, _SplitTask)]
    if workers is None:
        yield from _split_here(orders, watch)
        return
    with closing(workers(lambda shard: [order.split(watch=lambda at: None) for order in shard], orders)) as coming:
        yield from (split for _, splits in coming for split in splits)


@dataclass(frozen=True)
class _SplitTask:
    """Holds a film that is still to be split, its record, and the record's `file`."""

    film: Path
    output: Path
    file: Path
    record: Record

    def split(self, *, watch: Callable[[float], None]) -> SplitResult:
        record = self.record
        name_clip = partial(_clip_file, self.output, record.prefix)
        for folder in (name_clip(1).parent, self.file.parent):
            folder.mkdir(parents=True, exist_ok=True)
        write_file(self.file, record.model_dump_json())
        # What a killed command left of this film. Other films are being written beside it.
        for left in name_clip(1).parent.glob(f".{glob.escape(Path(record.prefix).name)}-[0-9][0-9][0-9][0-9].mp4.*.partial"):
            left.unlink(missing_ok=True)
        try:
            outcome = split_video(self.film, name_clip, max_seconds=record.longest, max_side=record.side, watch=watch)
        except InvalidMediaError as error:
            clips = list(takewhile(exists, map(name_clip, count(1))))
            if not clips:
                self.file.unlink()
            return SplitResult(self.film, clips, error=error)
        write_file(self.file, record.model_copy(update={"outcome": asdict(outcome)}).model_dump_json())
        return SplitResult(self.film, [name_clip(number) for number in range(1, outcome.clips + 1)], outcome)


def _split_here(orders: Sequence[_SplitTask], watch: Callable[[float], None]) -> Generator[SplitResult]:
    seconds: dict[Path, float] = {}
    is_over = threading.Event()

    def note(film: Path, at: float) -> None:
        if is_over.is_set():
            raise CancelledError("the command has ended")
        if at - seconds.get(film, 0.0) >= 1:
            seconds[film] = at
            watch(sum(seconds.copy().values()))

    with ThreadPoolExecutor(usable_cores()) as threads:
        try:
            yield from threads.map(lambda order: order.split(watch=partial(note, order.film)), orders)
        finally:
            is_over.set()  # or Ctrl-C would wait for whole films


def _clip_file(output: Path, prefix: str, number: int) -> Path:
    return output / f"{prefix}-{number:04}.mp4"


def _prefixes_in(text: str) -> set[str]:
    """Return what stands before the numbers of clips in a file's name or a table, without folders and other cells."""
    cells = re.split(r"""[\n\t/\\"',;|]""", text.casefold())
    matches = (re.match(r"(.*)-\d{4,}(?!\d)", cell) for cell in cells)
    return {match[1].strip() for match in matches if match}


class _Records:
    def __init__(self, output: Path, *, longest: float, side: int) -> None:
        self._output = output
        self._longest = longest
        self._side = side
        self._known = {file: Record.model_validate_json(file.read_bytes()) for file in list_matches(output / RECORDS_FOLDER, "*.json")}
        # Some file systems ignore case.
        self._prefixes = {prefix.casefold() for record in self._known.values() for prefix in (record.prefix, *record.earlier)}
        self._files = list(list_files(output)) if is_dir(output) else []
        self._clips = defaultdict[str, list[Path]](list)  # by their prefixes
        for file in self._files:
            if found := re.fullmatch(r"(.+)-\d{4,}\.mp4", printable_name(file.relative_to(output)), re.DOTALL):
                self._clips[found[1].casefold()].append(file)
        self._planned: dict[Path, Path] = {}

    def plan(self, film: Path, name: Path) -> SplitResult | _SplitTask:
        """Return a film's result if it needs no work."""
        try:
            file = self._output / RECORDS_FOLDER / f"{sampled_digest(film)[:32]}.json"
        except OSError as error:
            return SplitResult(film, error=InvalidMediaError.about(film.name, f"cannot be opened: {error.strerror}"))
        if (first := self._planned.setdefault(file, film)) != film:
            return SplitResult(film, outcome=SplitSummary(troubles=[f"left out, as it is the same as {printable_name(first)}"]))
        known = self._known.get(file)
        order = partial(_SplitTask, film, self._output, file)
        if known is None:
            return order(Record(prefix=self._new_prefix(printable_name(name)), longest=self._longest, side=self._side))
        outcome = SplitSummary(**known.outcome or {})
        clips = sorted(self._clips.get(known.prefix.casefold(), ()))
        if known.outcome is not None:  # a later number is the user's
            numbered = (_clip_file(self._output, known.prefix, number) for number in range(1, outcome.clips + 1))
            clips = [clip for clip in numbered if exists(clip)]
        is_same = (known.longest, known.side) == (self._longest, self._side)
        if not clips:  # they were deleted, or it had none. Other clips must not get their names, and so their captions
            had_none = known.outcome is not None and not outcome.clips
            keeps_prefix = is_same or had_none
            prefix = known.prefix if keeps_prefix else self._new_prefix(printable_name(name))
            earlier = known.earlier if keeps_prefix else (*known.earlier, known.prefix)
            return order(Record(prefix=prefix, earlier=earlier, longest=self._longest, side=self._side))
        if not is_same:
            settings = f"--longest {known.longest:g} --side {known.side}"
            raise InvalidRequestError(f"{clips[0]} exists already, made with {settings}; name another folder with -o", field="output")
        return order(known) if known.outcome is None else SplitResult(film, clips, outcome, was_done=True)

    def _new_prefix(self, name: str) -> str:
        """Return a prefix that no film has had, and no caption, mask or table in the output has."""
        prefixes = (name if number == 1 else f"{name}_{number}" for number in count(1))
        while True:
            prefix = next(each for each in prefixes if each.casefold() not in self._prefixes)
            if exists(first := _clip_file(self._output, prefix, 1)):
                raise InvalidRequestError(f"{first} exists already; name another folder with -o", field="output")
            if prefix.casefold() not in self._clips and self._mentioned.isdisjoint(_prefixes_in(f"{prefix}-0001")):
                self._prefixes.add(prefix.casefold())
                return prefix

    @cached_property
    def _mentioned(self) -> set[str]:
        """The prefixes in tables, and of files without a clip beside them. Either may be about clips that were deleted."""
        clips = {clip.with_suffix("") for own in self._clips.values() for clip in own}
        strays = [file for file in self._files if file.with_name(re.sub(r"(-\d{4,})\..*", r"\1", file.name)) not in clips]
        tables = [file for file in strays if file.suffix.lower() in TABLE_ENDINGS or file.name.lower() in (*VIDEO_LISTS, *TEXT_TABLES)]
        texts = [
            *(printable_name(file.name) for file in strays),
            *(file.read_bytes().decode(errors="replace") for file in tables if is_file(file)),
        ]
        return {prefix for text in texts for prefix in _prefixes_in(text)}
