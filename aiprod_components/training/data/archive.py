"""a film, or a folder of them -> their clips, made side by side

OUTPUT/.aiprod-split/ has a record for each film, by its content. So a second command resumes, also after films were renamed or added.
"""

import threading
from collections.abc import Callable, Generator, Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import asdict, dataclass
from itertools import count, takewhile
from pathlib import Path
from typing import Any

from aiprod_components.cores import usable_cores
from aiprod_components.errors import CancelledError, InvalidMediaError, InvalidRequestError
from aiprod_components.families.fingerprint import sample_of_file
from aiprod_components.media.film_formats import FILM_ENDINGS
from aiprod_components.media.films import is_picture
from aiprod_components.training.data.files import is_side_file, list_files, readable
from aiprod_components.training.data.layout import OTHER_ENDINGS
from aiprod_components.training.data.split import Outcome, split_film
from aiprod_components.training.disk import write_text
from aiprod_components.written_values import Strict

RECORDS = ".aiprod-split"


class Record(Strict):
    """How a film is divided. Its clips are `PREFIX-0001.mp4` and so on, below the output. `outcome` is there once it has ended."""

    prefix: str
    longest: float
    side: int
    outcome: dict[str, Any] | None = None


@dataclass(frozen=True)
class Split:
    """A film's clips, and the `fault` for which it has no more. `was_done` says that an earlier command has made them."""

    film: Path
    clips: Sequence[Path] = ()
    outcome: Outcome | None = None
    fault: InvalidMediaError | None = None
    was_done: bool = False


def list_films(source: Path, output: Path) -> list[Path]:
    """Return a film, or those below a folder. Raises InvalidRequestError for a folder without any."""
    if not source.is_dir():
        return [source]
    own = output.resolve()
    if own == source.resolve():
        raise InvalidRequestError(f"the clips would lie among the films of {source}; name another folder with -o", field="output")
    files = [file for file in list_files(source) if not file.resolve().is_relative_to(own) or source.resolve().is_relative_to(own)]
    stems = {file.with_suffix("") for file in files if file.suffix.lower() in FILM_ENDINGS}
    films = sorted(file for file in files if file.suffix.lower() in FILM_ENDINGS or _may_be_film(file, stems))
    if not films:
        raise InvalidRequestError(f"{source} has no films; name a video, or a folder of them", field="film")
    return films


def _may_be_film(file: Path, stems: set[Path]) -> bool:
    """Return whether a file of an unknown ending is tried, so that one in a format which is not read is reported."""
    is_other = file.suffix.lower() in OTHER_ENDINGS or is_picture(file)
    return not is_other and not is_side_file(file, has_namesake=file.with_suffix("") in stems)


def split_films(
    films: Sequence[Path], output: Path, *, below: Path, longest: float, side: int, watch: Callable[[float], None]
) -> Generator[Split]:
    """Divide films on all cores, and yield each in their order. Their subfolders `below` a folder are repeated in the output.

    `watch` is told the seconds of film that were read. Raises InvalidRequestError before it would overwrite or mix clips.
    """
    records = _Records(output, longest=longest, side=side)
    plans = [records.plan(film, film.relative_to(below).with_suffix("")) for film in films]
    seconds: dict[Path, float] = {}
    is_over = threading.Event()

    def note(film: Path, at: float) -> None:
        if is_over.is_set():
            raise CancelledError("the command has ended")
        if at - seconds.get(film, 0.0) >= 1:
            seconds[film] = at
            watch(sum(seconds.copy().values()))

    def split(film: Path, plan: Split | tuple[Path, Record]) -> Split:
        if isinstance(plan, Split):
            return plan
        file, record = plan
        (output / record.prefix).parent.mkdir(parents=True, exist_ok=True)
        records.write(record, file)
        name_clip = records.namer(record.prefix)
        try:
            outcome = split_film(film, name_clip, longest=longest, side=side, watch=lambda at: note(film, at))
        except InvalidMediaError as error:
            clips = list(takewhile(Path.exists, map(name_clip, count(1))))
            if not clips:
                file.unlink()
            return Split(film, clips, fault=error)
        records.write(record.model_copy(update={"outcome": asdict(outcome)}), file)
        return Split(film, [name_clip(number) for number in range(1, outcome.clips + 1)], outcome)

    with ThreadPoolExecutor(usable_cores()) as threads:
        try:
            yield from threads.map(split, films, plans)
        finally:
            is_over.set()  # or Ctrl-C would wait for whole films


class _Records:
    def __init__(self, output: Path, *, longest: float, side: int) -> None:
        self._output = output
        self._longest = longest
        self._side = side
        self._known = {file: Record.model_validate_json(file.read_bytes()) for file in (output / RECORDS).glob("*.json")}
        self._prefixes = {record.prefix.casefold() for record in self._known.values()}  # some file systems ignore case
        self._planned: dict[Path, Path] = {}

    def namer(self, prefix: str) -> Callable[[int], Path]:
        return lambda number: self._output / f"{prefix}-{number:04}.mp4"

    def write(self, record: Record, file: Path) -> None:
        file.parent.mkdir(exist_ok=True)
        write_text(record.model_dump_json(), file)

    def plan(self, film: Path, name: Path) -> Split | tuple[Path, Record]:
        """Return a film's result if it needs no work, and else its record with that one's file."""
        try:
            file = self._output / RECORDS / f"{sample_of_file(film)[:32]}.json"
        except OSError as error:
            return Split(film, fault=InvalidMediaError(f"{film.name} cannot be opened: {error.strerror}", field=film.name))
        if (first := self._planned.setdefault(file, film)) != film:
            return Split(film, outcome=Outcome(troubles=[f"left out, as it is the same as {readable(first)}"]))
        known = self._known.get(file)
        if known is None:
            return file, Record(prefix=self._new_prefix(readable(name)), longest=self._longest, side=self._side)
        outcome = Outcome(**known.outcome or {})
        numbers = range(1, max(outcome.clips, 1) + 1)
        clips = [clip for clip in map(self.namer(known.prefix), numbers) if clip.exists()]
        if not clips:  # they were deleted, or it had none
            return file, Record(prefix=known.prefix, longest=self._longest, side=self._side)
        if (known.longest, known.side) != (self._longest, self._side):
            settings = f"--longest {known.longest:g} --side {known.side}"
            raise InvalidRequestError(f"{clips[0]} exists already, made with {settings}; name another folder with -o", field="output")
        return (file, known) if known.outcome is None else Split(film, clips, outcome, was_done=True)

    def _new_prefix(self, name: str) -> str:
        prefixes = (name if number == 1 else f"{name}_{number}" for number in count(1))
        prefix = next(each for each in prefixes if each.casefold() not in self._prefixes)
        if (there := self.namer(prefix)(1)).exists():
            raise InvalidRequestError(f"{there} exists already; name another folder with -o", field="output")
        self._prefixes.add(prefix.casefold())
        return prefix
