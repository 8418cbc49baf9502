"""`aiprod data`: the commands that prepare clips for training"""

from collections import Counter
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import asdict
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Any

import typer
from rich.progress import BarColumn, MofNCompleteColumn, Progress, TextColumn, TimeRemainingColumn

from aiprod_cli.exits import FAILED, AsJson, err, group, print_json
from aiprod_cli.terminal import Terminal, print_rows
from aiprod_components.errors import InvalidRequestError
from aiprod_components.hub import fetch_folder, is_named

if TYPE_CHECKING:
    from aiprod_components.training.data.check import Clip

COLUMNS = (TextColumn("{task.description}"), BarColumn(), MofNCompleteColumn(), TimeRemainingColumn())

data = group("data", help="Prepare clips for training: divide, caption and check them.")

Source = Annotated[
    Path, typer.Argument(metavar="CLIPS", help="A folder of clips, or a table of them in JSON, JSON lines or CSV.", show_default=False)
]
Model = Annotated[str, typer.Option(help="The model family that the clips are for.")]


@contextmanager
def counted(what: str, total: int) -> Iterator[Callable[[int], None]]:
    """Show a bar with the time that is left. Gives a function that takes how many are done."""
    with Progress(*COLUMNS, console=err) as bars:
        bar = bars.add_task(what, total=total)
        yield lambda done: bars.update(bar, completed=done)


@data.command()
def check(
    clips: Source,
    model: Model = "miniature",
    sheet: Annotated[Path | None, typer.Option(help="The contact sheet to write. [default: CLIPS-sheet.png beside CLIPS]")] = None,
    as_json: AsJson = False,
) -> None:
    """Decode every file once, and say what is trained of it, or why it is left out."""
    with err.status("looking at the files"):
        from aiprod_cli.inprocess import family_named
        from aiprod_components.training.data.buckets import make_buckets
        from aiprod_components.training.data.check import check_clips, trains_sound
        from aiprod_components.training.data.rows import read_rows
        from aiprod_components.training.data.sheet import make_sheet

        rows, family = read_rows(clips), family_named(model)
    with counted("checking", len(rows)) as watch:
        checked = check_clips(rows, make_buckets(family), sound=trains_sound(family), watch=watch)
    used = sum(clip.bucket is not None for clip in checked)
    if as_json:
        print_json({"given": len(rows), "used": used, "left_out": len(checked) - used, "clips": [describe_clip(clip) for clip in checked]})
    else:
        show_clips(checked)
    err.say(f"{len(rows)} given: {used} used, {len(checked) - used} left out")
    if (picture := make_sheet(checked)) is not None:
        place = sheet or clips.absolute().with_name(f"{clips.absolute().stem}-sheet.png")
        picture.save(place)
        err.say(f"{place} shows what the model will see")
    if len(checked) != len(rows):
        raise InvalidRequestError(f"{len(rows) - len(checked)} clips were lost while checking; this is a bug", field="data")
    if not used:
        raise InvalidRequestError("no clip can be used; the table says why", field="data")


@data.command()
def cache(
    clips: Source,
    model: Model = "miniature",
    weights: Annotated[str | None, typer.Option(help="The folder of weights for --model.")] = None,
    decode: Annotated[
        Path | None, typer.Option(help="Write the cached clips to this folder as videos, to see what the model sees.")
    ] = None,
) -> None:
    """Encode the clips as training does, which then starts at once."""
    with err.status("loading"):
        from aiprod_components.architectures import make_family
        from aiprod_components.local import best_device
        from aiprod_components.training.data.buckets import make_buckets
        from aiprod_components.training.data.cache import Cache, default_cache
        from aiprod_components.training.data.check import check_clips, trains_sound
        from aiprod_components.training.data.rows import read_rows

        family, rows, folder = make_family(model, weights=weights), read_rows(clips), default_cache()
        kept = Cache(folder, family, device=best_device())
    with counted("checking", len(rows)) as watch:
        checked = check_clips(rows, make_buckets(family), facts=folder / "facts", sound=trains_sound(family), watch=watch)
    used = [clip for clip in checked if clip.bucket is not None]
    with counted("encoding", len(used)) as watch:
        examples = kept.encode_clips(used, watch=watch)
    err.say(f"{len(examples)} of {len(rows)} clips are in {folder}; `aiprod data check` says why others are left out")
    if decode is not None:
        with counted("decoding", len(examples)) as watch:
            kept.decode(examples, decode, watch=watch)


@data.command()
def split(
    film: Annotated[Path, typer.Argument(help="A video of any length.", show_default=False)],
    output: Annotated[Path, typer.Option("--output", "-o", help="The folder for the clips.")] = Path("clips"),
    longest: Annotated[float, typer.Option(min=0.5, help="Seconds of a clip at most; longer scenes are divided.")] = 5.0,
    side: Annotated[int, typer.Option(min=16, help="Pixels of the shorter side at most.")] = 720,
) -> None:
    """Divide a film at its cuts into clips, each with its sound."""
    with err.status("loading"):
        from aiprod_components.training.data.split import divide, find_scenes, write_clips
    with err.status("looking for cuts") as status:
        facts, scenes = find_scenes(film, watch=lambda at: status.update(f"looking for cuts: {at:.0f} s"))
    parts = divide(scenes, longest=longest)
    with counted("writing", len(parts)) as watch:
        files = write_clips(film, facts, parts, output, side=side, watch=watch, warn=err.say)
    err.say(f"{output}: {len(files)} clips of {len(scenes)} scenes; next: aiprod data caption {output}")


@data.command()
def caption(
    clips: Source,
    model: Annotated[
        str, typer.Option(help="A vision-language model: its folder, its name on the Hugging Face Hub, or with --url its name there.")
    ],
    url: Annotated[str | None, typer.Option(help="A server with OpenAI's chat API, such as http://127.0.0.1:11434/v1.")] = None,
    hint: Annotated[str, typer.Option(help="What the model cannot see, such as: The pink cross is called zorb.")] = "",
) -> None:
    """Let a vision-language model describe the clips that have no caption. It is written beside the clip, as NAME.txt."""
    with err.status("reading the clips"):
        from aiprod_cli.caption_server import ServerCaptioner
        from aiprod_components.local import best_device
        from aiprod_components.training.data.captions import WAY_OUT, LocalCaptioner, write_captions
        from aiprod_components.training.data.rows import read_rows

        rows = read_rows(clips)
        wordless = [row for row in rows if not row.caption]
    faults = dict[str, str]()
    if wordless:
        if url is None and not is_named(model) and not Path(model).is_dir():
            message = f"--model {model} is neither a folder nor a name on the Hugging Face Hub; {WAY_OUT}, or give its server as --url"
            raise InvalidRequestError(message, field="model")
        # Fetching and loading show bars of their own.
        captioner = LocalCaptioner(fetch_folder(model), device=best_device()) if url is None else ServerCaptioner(url, model=model)
        with counted("describing", len(wordless)) as watch:
            faults = write_captions(wordless, captioner, hint=hint, watch=watch)
    for fault, count in Counter(faults.values()).items():
        name = next(name for name, said in faults.items() if said == fault)
        err.say(f"{name}{f' and {count - 1} more' if count > 1 else ''}: {fault}")
    err.say(f"{len(rows) - len(wordless)} had captions, {len(wordless) - len(faults)} were written, {len(faults)} are missing")
    if faults:
        raise typer.Exit(FAILED)


def show_clips(clips: "list[Clip]") -> None:
    """Print a line for each clip, and how many clips each size and length has."""
    header = ("clip", "size", "frames", "a second", "seconds", "notes")
    print_rows(header, [(clip.row.name, *_trained_as(clip), clip.reason or "; ".join(clip.notes)) for clip in clips])
    sizes = Counter(f"{size}, {frames} frames" for size, frames, *_ in map(_trained_as, clips) if frames)
    Terminal().say(f"sizes: {'; '.join(f'{size}: {count}' for size, count in sizes.most_common())}")


def _trained_as(clip: "Clip") -> tuple[str, str, str, str]:
    bucket, film = clip.bucket, clip.film
    if bucket is None or film is None:
        return "left out", "", "", ""
    size = f"{bucket.width}x{bucket.height}"
    if film.num_frames == 1:
        return size, "1", "", ""
    return size, str(bucket.num_frames), f"{bucket.frame_rate:g}", f"0 to {clip.seconds:.2f} of {film.seconds:.2f}"


def describe_clip(clip: "Clip") -> dict[str, Any]:
    """Convert a checked clip to JSON."""
    return {
        "video": clip.row.name,
        "caption": clip.row.caption,
        "bucket": None if clip.bucket is None else asdict(clip.bucket),
        "seconds": [0.0, round(clip.seconds, 3)] if clip.bucket is not None else None,
        "with_sound": clip.with_sound,
        "reason": clip.reason or None,
        "notes": list(clip.notes),
        "source": None if clip.film is None else asdict(clip.film),
    }
