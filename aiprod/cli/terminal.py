"""Print progress, plans, jobs and timings in a terminal, with control characters removed."""

import re
from collections.abc import Callable, Collection, Iterable, Iterator, Sequence
from contextlib import contextmanager, nullcontext
from dataclasses import dataclass
from datetime import datetime
from pathlib import Path
from typing import Any, Protocol

from rich.cells import cell_len, set_cell_size
from rich.console import Console
from rich.progress import BarColumn, Progress, TaskID, TextColumn, TimeElapsedColumn
from rich.table import Table
from rich.text import Text

from aiprod_client.video import GeneratedVideo, StageReceipt, StageTime, VideoJob
from deployments.server_events import Event, JobEnded, QueuePaused, StageState, StartWaiting, receiving_events

# The fields of a job that are printed unchanged.
PLAIN_FIELDS = (
    *("id", "status", "progress", "queue_position", "queue_hold", "model", "pipeline", "prompt", "size", "num_frames", "fps"),
    *("seconds", "seed", "priority", "deadline_seconds", "cost"),
    *("remixed_from_video_id", "finished_from_video_id", "media_type", "frames_sha256", "quality"),
)
# The fields of a job that are timestamps, and are printed as local time.
TIME_FIELDS = ("created_at", "completed_at", "expires_at")
# Characters that a terminal would interpret: control characters except tab and newline, and bidirectional overrides.
CONTROL_CHARACTERS = re.compile(r"[\x00-\x08\x0b-\x1f\x7f-\x9f\u202a-\u202e\u2066-\u2069]")
CONTINUATION_PREFIX = "| "  # the prefix of a text's second and later lines
# The explanation for each value of a job's `queue_hold`, the reason why a queued job is not started.
QUEUE_HOLD_REASONS = {
    "paused": "the server is paused, until an operator resumes it",
    "tenant_held": "your tenant is held, until an operator lets it run jobs",
}
MIN_TRUNCATED_LENGTH = 16  # a truncated value keeps at least this many characters
UNWRAPPED_WIDTH = 10_000  # the line width in a pipe or a file, so that nothing wraps

Warn = Callable[[Sequence[str]], None]  # the type of a function that prints a list of warnings


class Terminal(Console):
    """Prints text literally: it interprets no markup or emoji codes, highlights nothing, and drops control characters.

    A text's second and later lines begin with "| ", so that a user's text cannot pass for the command's own output.
    In a pipe or a file nothing is cut or wrapped.
    """

    def __init__(self, **options: Any) -> None:
        super().__init__(highlight=False, markup=False, emoji=False, **options)
        if not self.is_terminal:
            self.width = UNWRAPPED_WIDTH

    def render_str(self, text: str, **options: Any) -> Text:
        return super().render_str(f"\n  {CONTINUATION_PREFIX}".join(_lines_of(text)), **options)

    def say(self, text: str) -> None:
        """Print a line without inserting line breaks, so that it can be copied whole."""
        self.print(text, soft_wrap=True)

    def say_lines(self, text: str) -> None:
        """Print a multi-line text without the continuation prefix. Use it only for AIPROD's own text, never for a user's."""
        for line in text.split("\n"):
            self.say(line)


def printable(text: str) -> str:
    """Leave out control characters, and escape the bytes of a file's name that are not UTF-8."""
    return CONTROL_CHARACTERS.sub("", text).encode(errors="backslashreplace").decode()


def one_line(text: str) -> str:
    """Return a printable text with spaces in place of its line breaks and tabs."""
    return " ".join(_lines_of(text)).replace("\t", " ")


def _lines_of(text: str) -> list[str]:
    return [printable(line) for line in text.splitlines()]


def print_rows(header: Sequence[str], rows: Iterable[Sequence[str]], *, optional_columns: Sequence[str] = ()) -> None:
    """Print a line for each row, below its header.

    If the terminal is too narrow, the columns named in `optional_columns` are dropped in that order, and then the last column is truncated.
    No other column is ever truncated, since people paste ids.
    """
    console = Terminal()
    lines = [[one_line(value) for value in row] for row in (header, *rows)]
    columns = {name: [line[index] for line in lines] for index, name in enumerate(header)}
    last = columns.pop(header[-1])
    widths = {name: max(map(cell_len, column)) + 1 for name, column in columns.items()}
    for name in optional_columns:
        if sum(widths.values()) + MIN_TRUNCATED_LENGTH <= console.width:
            break
        del widths[name]
    max_width = max(console.width - sum(widths.values()), MIN_TRUNCATED_LENGTH)
    for number, value in enumerate(last):
        cut = Text(value)
        cut.truncate(max_width, overflow="ellipsis")
        console.say("".join([*(set_cell_size(columns[name][number], width) for name, width in widths.items()), cut.plain]).rstrip())


def print_fields(facts: Iterable[tuple[str, str]]) -> None:
    """Print a name and its value on each line. A value's further lines are indented and marked."""
    shown = list(facts)
    console = Terminal()
    width = max(len(name) for name, _ in shown)
    max_width = max(console.width - width - 1 - len(CONTINUATION_PREFIX), MIN_TRUNCATED_LENGTH)
    for name, value in shown:
        first, *others = [part for line in _lines_of(value) or [""] for part in _wrap(line, max_width, console)]
        console.say(f"{name:{width}} {first}")
        for line in others:
            console.say(f"{'':{width}} {CONTINUATION_PREFIX}{line}")


def _wrap(line: str, max_width: int, console: Terminal) -> list[str]:
    """Break a line that a terminal would continue at its left edge. A single word stays whole, since people paste ids."""
    is_word = re.fullmatch(r"[!-~]*", line) is not None
    if is_word or not console.is_terminal:
        return [line]
    return [part.plain.rstrip() for part in Text(line).wrap(console, max_width, overflow="fold")]


class Show(Protocol):
    """Show the state of something, and how much of it is done."""

    def __call__(self, name: str, state: str, done: float = 0, total: float | None = None) -> None: ...


@contextmanager
def progress_lines(*, console: Terminal) -> Iterator[Show]:
    """Keep one line for each name that is shown.

    On a terminal the line has a bar and is updated in place. Elsewhere, as in a log, a plain line is printed whenever a state changes.
    """
    if not console.is_terminal:
        yield _changes_on(console)
        return
    with Progress(TextColumn("{task.description}", markup=False), BarColumn(), TimeElapsedColumn(), console=console) as bars:
        tasks: dict[str, TaskID] = {}

        def update(name: str, state: str, done: float = 0, total: float | None = None) -> None:
            if name not in tasks:
                tasks[name] = bars.add_task("")
            bars.update(tasks[name], description=one_line(f"{name}: {state}"), completed=done, total=total)

        yield update


def _changes_on(console: Terminal) -> Show:
    states: dict[str, str] = {}

    def print_change(name: str, state: str, done: float = 0, total: float | None = None) -> None:
        if states.get(name) != state:
            states[name] = state
            console.say(f"{name}: {state}")

    return print_change


@contextmanager
def job_progress(*, console: Terminal, warn: Warn = lambda warnings: None) -> Iterator[Callable[[VideoJob], None]]:
    """Yield a function that shows every change of a server's job, for `on_change`. `warn` gets its warnings each time."""
    with progress_lines(console=console) as show:

        def on_change(job: VideoJob) -> None:
            warn(job.warnings)
            show(job.id, _state(job), job.progress, 100)

        yield on_change


def _state(job: VideoJob) -> str:
    if job.queue_hold is not None:
        return f"{job.status}; {QUEUE_HOLD_REASONS.get(job.queue_hold, job.queue_hold)}"
    if job.queue_position is not None:
        return f"{job.status}, position {job.queue_position}"
    return job.status if job.current is None else f"{job.status} ({job.current.stage})"


@dataclass(frozen=True)
class StepProgress:
    """Shows a step that runs in this process."""

    show: Show
    state: str

    def advance(self, done: int, total: int) -> None:
        self.show("video", self.state, done, total)


@contextmanager
def step_progress(steps: Sequence[tuple[str, str]], *, console: Terminal) -> Iterator[Callable[[str], StepProgress]]:
    """Yield a function that starts the next step of a plan, by its name. `steps` are names with their stages."""
    with progress_lines(console=console) as show:
        states = {step: f"step {number} of {len(steps)}, {step} ({stage})" for number, (step, stage) in enumerate(steps, start=1)}

        def start(step: str) -> StepProgress:
            show("video", states[step])
            return StepProgress(show, states[step])

        yield start


@contextmanager
def startup_progress(events: Path, *, console: Terminal) -> Iterator[None]:
    """Show the progress of a server that starts inside the block, with a line for each stage. `events` is the server's pipe."""

    def on_event(event: Event) -> None:
        match event:
            case StageState(stage, is_ready=True):
                show(stage, "ready", 1, 1)
            case StageState(stage):
                show(stage, "loading")
            case StartWaiting(reason):
                show("server", f"waiting: {one_line(reason)}")
            case _:
                pass

    with progress_lines(console=console) as show:
        show("server", "starting")
        with receiving_events(events, on_event):
            yield
        show("server", "started", 1, 1)


@contextmanager
def job_lines(events: Path | None, *, console: Terminal) -> Iterator[None]:
    """Print a line for each job that completes or fails inside the block, and for a pause. Without `events` nothing is printed."""

    def on_event(event: Event) -> None:
        match event:
            case JobEnded(status="completed" | "failed"):
                reason = "" if event.error is None else f": {one_line(event.error)}"
                console.say(f"{event.id} {event.status} in {event.seconds:.1f} s{reason}")
            case QueuePaused():
                console.say("the queue is paused, and jobs wait for `aiprod operator resume`")
            case _:
                pass

    with nullcontext() if events is None else receiving_events(events, on_event):
        yield


def _status_cell(job: VideoJob) -> str:
    if not job.is_final:
        return f"{job.status} {job.progress} %"
    return "draft" if job.draft and job.status == "completed" else job.status


def print_jobs(jobs: Iterable[VideoJob]) -> None:
    rows = [
        (
            job.id,
            _status_cell(job),
            "" if job.created_at is None else format_time(job.created_at),
            job.model or "",
            job.size or "",
            job.prompt or "",
        )
        for job in jobs
    ]
    print_rows(("id", "status", "made", "model", "size", "prompt"), rows, optional_columns=("model", "size", "made"))


def job_fields(job: VideoJob) -> list[tuple[str, str]]:
    """Return a job's fields as (name, text) pairs, for `print_fields`."""
    plain, times = ({name: getattr(job, name) for name in names} for names in (PLAIN_FIELDS, TIME_FIELDS))
    facts = {name: str(value) for name, value in plain.items() if value is not None}
    facts |= {name: format_time(value) for name, value in times.items() if value is not None}
    if job.draft:
        facts["draft"] = f"finish it with: aiprod jobs finish {job.id}"
    if job.current is not None:
        facts["current"] = f"{job.current.step} at {job.current.stage}, {job.current.done} of {job.current.total}"
    applied = (
        f"{lora.name}={lora.scale:g} in {_lora_target([receipt.stage], lora.transformer)}"
        for receipt in job.stages
        for lora in receipt.loras
    )
    if loras := "; ".join(dict.fromkeys(applied)):
        facts["loras"] = loras
    if left_out := describe_left_out(job.stages):
        facts["left out"] = left_out
    if job.metadata:
        facts["metadata"] = ", ".join(f"{key}={text}" for key, text in job.metadata.items())
    if job.warnings:
        facts["warnings"] = "\n".join(job.warnings)
    if job.findings is not None:
        facts["findings"] = "\n".join(finding.text for finding in job.findings) or "none"
    if verdicts := [receipt.verdict for receipt in job.stages if receipt.verdict is not None]:
        refused = next((f"refused {verdict.subject}" for verdict in verdicts if verdict.flagged), "nothing refused")
        facts["moderation"] = f"{refused}; {sum(verdict.checked for verdict in verdicts)} texts and frames checked"
    if job.error is not None:
        facts["error"] = f"{job.error.code}: {job.error.message}"
    return list(facts.items())


def format_time(seconds: float) -> str:
    """Format seconds since 1970 as local time."""
    return datetime.fromtimestamp(seconds).astimezone().isoformat(sep=" ", timespec="seconds")


def make_table(header: Sequence[str], rows: Iterable[Sequence[str]], *, numbers: Collection[str] = (), title: str | None = None) -> Table:
    """Make a table without lines, whose columns with `numbers` are aligned to the right."""
    table = Table(title=title, title_justify="left", box=None)
    for name in header:
        table.add_column(name, justify="right" if name in numbers else "left")
    for row in rows:
        table.add_row(*row)
    return table


def models_table(models: Iterable[dict[str, Any]]) -> Table:
    def row(model: dict[str, Any]) -> Sequence[str]:
        defaults = model.get("defaults") or {}
        limits = model.get("limits") or {}
        size = f"{defaults['width']}x{defaults['height']}" if {"width", "height"} <= defaults.keys() else ""
        frames = (str(defaults.get("num_frames", "")), str(limits.get("max_frames", "")))
        return model["id"], ", ".join(model.get("pipelines") or []), size, *frames

    return make_table(("model", "pipelines", "size", "frames", "most frames"), map(row, models))


def loras_table(models: Iterable[dict[str, Any]]) -> Table:
    """Show where each LoRA acts, or why it cannot be used."""

    def target(lora: dict[str, Any]) -> str:
        return f"nowhere: {lora['fault']}" if lora["fault"] else _lora_target(lora["stages"], lora.get("transformer"))

    rows = ((model["id"], lora["name"], target(lora)) for model in models for lora in model.get("loras", ()))
    return make_table(("model", "LoRA", "acts in"), rows)


def _lora_target(stages: Sequence[str], transformer: str | None) -> str:
    noise = "high and low" if transformer == "both" else transformer
    return ", ".join(stages) + ("" if noise is None else f" ({noise} noise)")


def catalogue_table(models: Iterable[dict[str, Any]]) -> Table:
    def row(model: dict[str, Any]) -> tuple[str, ...]:
        download = model["download"]
        size = "-".join(map(str, sorted({download["least_gb"], download["most_gb"]})))
        marked = f"~{size}" if download["estimated"] else size
        return model["name"], model["repository"], marked, str(model["gigabytes"]), model["licence"], f"{model['here_gb'] or ''}"

    heads = ("name", "on the hub", "GB to fetch", "GB loaded", "licence", "GB here")
    return make_table(heads, map(row, models), numbers=("GB to fetch", "GB loaded", "GB here"))


def describe_left_out(steps: Iterable[StageReceipt | StageTime]) -> str:
    """Describe the work that `acceleration` skipped in a video, or return an empty string."""
    return "; ".join(dict.fromkeys(f"{each.left_out} in {each.step}" for each in steps if each.left_out))


def times_table(timings: Iterable[StageTime]) -> Table:
    rows = ((time.step, time.stage, f"{time.seconds:.2f}") for time in timings)
    return make_table(("step", "stage", "seconds"), rows, numbers=("seconds",))


def plan_table(described: dict[str, Any]) -> Table:
    """Show what `aiprod_components.plan.describe` returns."""
    work = {"network calls": "network_calls", "tokens": "tokens", "bytes": "output_bytes"}
    rows = (
        (step["name"], step["stage"], ", ".join(step["inputs"]), *(f"{step['work'][number]:,}" for number in work.values()))
        for step in described["steps"]
    )
    title = f"{described['family']}/{described['pipeline']}"
    return make_table(("step", "stage", "inputs", *work), rows, numbers=work, title=title)


def summary(video: GeneratedVideo, *, path: str, size: int) -> str:
    return f"{path}: {size:,} bytes in {video.seconds:.1f} s, pipeline {video.pipeline}, seed {video.seed}"
