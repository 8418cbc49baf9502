"""Implement `aiprod data`, whose commands split, caption, check and encode clips for training."""

import shlex
from collections import ChainMap, Counter
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import closing, contextmanager
from dataclasses import asdict
from functools import lru_cache, partial
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Any

import typer
from rich.progress import BarColumn, MofNCompleteColumn, Progress, TextColumn, TimeRemainingColumn

from aiprod.cli.encoding_option import Encoding
from aiprod.cli.exits import FAILED, AsJson, err, print_json, print_result, warn
from aiprod.cli.groups import group
from aiprod.cli.interrupts import interruptible
from aiprod.cli.terminal import Terminal, print_rows
from aiprod.cli.training.split import split
from aiprod.cli.training.workers import Workers, data_workers
from aiprod_components.errors import InvalidRequestError
from aiprod_components.hub.repositories import fetch_folder, is_named
from deployments.fast_imports import without_gc

if TYPE_CHECKING:
    from aiprod.training.data.cache import Example
    from aiprod.training.data.captions import Captioner, CaptionProblems
    from aiprod.training.data.check import Clip
    from aiprod.training.data.rows import Row


COLUMNS = (TextColumn("{task.description}"), BarColumn(), MofNCompleteColumn(), TimeRemainingColumn())  # the layout of the progress bar

data = group("data", help="Prepare clips for training: split, caption and check them.")

# The command-line parameters that several commands share.
Source = Annotated[
    Path,
    typer.Argument(
        metavar="CLIPS", help="A folder of clips, a table of them in JSON, JSON lines or CSV, or their videos.txt.", show_default=False
    ),
]
Model = Annotated[str, typer.Option(help="The model that the clips are for: a name, ORG/NAME or a folder.")]


@contextmanager
def progress_bar(what: str, total: int) -> Iterator[Callable[[int], None]]:
    """Show a progress bar with the label `what` and the remaining time. Yield a function that sets how many items are done."""
    with Progress(*COLUMNS, console=err) as bars:
        bar = bars.add_task(what, total=total)
        yield lambda done: bars.update(bar, completed=done)


class TerminalWatcher:
    """Shows the messages and progress bars of a training run on stderr."""

    progress_bar = staticmethod(progress_bar)

    def say(self, text: str) -> None:
        err.say(text)

    def warn(self, text: str) -> None:
        warn(f"warning: {text}")


@data.command()
def check(
    clips: Source,
    model: Model = "miniature",
    sheet: Annotated[Path | None, typer.Option(help="The contact sheet to write. [default: CLIPS-sheet.png beside CLIPS]")] = None,
    encoding: Encoding = None,
    as_json: AsJson = False,
) -> None:
    """Decode every file once, and say what is trained of it, or why it is left out."""
    with err.status("looking at the files"):
        with without_gc():
            from aiprod.cli.videos.inprocess import family_for_planning
            from aiprod.training.data.buckets import make_buckets
            from aiprod.training.data.check import check_clips, trains_audio
            from aiprod.training.data.files import printable_name
            from aiprod.training.data.prompts import with_prompts
            from aiprod.training.data.rows import read_rows
            from aiprod.training.data.sheet import choose_sheet_path, make_sheet, save_sheet

        family = family_for_planning(model)
        rows = [with_prompts(row, family) for row in read_rows(clips, encoding=encoding)]
        sheet_path = choose_sheet_path(clips, rows, requested=sheet)
    with progress_bar("checking", len(rows)) as watch:
        checked = check_clips(rows, make_buckets(family), audio=trains_audio(family), in_spans=True, watch=watch)
    used = sum(clip.bucket is not None for clip in checked)
    if as_json:
        print_json({"given": len(rows), "used": used, "left_out": len(checked) - used, "clips": [describe_clip(clip) for clip in checked]})
    else:
        show_clips(checked)
    err.say(f"{len(rows)} given: {used} used, {len(checked) - used} left out")
    if any(clip.info is not None and not clip.row.caption for clip in checked):
        command = shlex.join(["aiprod", "data", "caption", str(clips), *(["--encoding", encoding] if encoding else [])])
        warn(f"training needs a caption for each clip: run `{command}`, or train with --caption")
    if (image := make_sheet(checked)) is not None:
        save_sheet(image, sheet_path)
        err.say(f"{printable_name(sheet_path)} shows what the model will see")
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
    workers: Workers = None,
    encoding: Encoding = None,
    as_json: AsJson = False,
) -> None:
    """Encode the clips as training does, which then starts at once."""
    with err.status("loading"):
        from aiprod.cli.models.named_models import build_family, family_args
        from aiprod.training.data.buckets import make_buckets
        from aiprod.training.data.cache import Cache, default_cache, default_inspection_cache
        from aiprod.training.data.check import check_clips, trains_audio
        from aiprod.training.data.rows import read_rows
        from aiprod_components.local import best_device

        family = build_family(family_args(model, weights))
        rows = read_rows(clips, encoding=encoding)
        folder = default_cache()
        latent_cache = Cache(folder, family, device=best_device())
    with progress_bar("checking", len(rows)) as watch:
        checked = check_clips(
            rows,
            make_buckets(family),
            inspection_cache=default_inspection_cache(),
            audio=trains_audio(family),
            in_spans=True,
            with_images=False,
            watch=watch,
        )
    used = [clip for clip in checked if clip.bucket is not None]

    def encode(shard: "Sequence[Clip]") -> "list[Example]":
        return Cache(folder, build_family(family_args(model, weights)), device=best_device()).encode_clips(shard, watch=lambda done: None)

    with progress_bar("encoding", len(used)) as watch:
        if workers is None:
            examples = latent_cache.encode_clips(used, watch=watch)
        else:
            examples = [example for shard in _on_workers(workers, encode, used, runs_model=True, watch=watch) for example in shard]
    err.say(f"{len(used)} of {len(rows)} clips are in {folder}; `aiprod data check` says why others are left out")
    if decode is not None:
        with progress_bar("decoding", len(examples)) as watch:
            latent_cache.decode(examples, decode, watch=watch)
    print_result(folder, {"folder": str(folder), "given": len(rows), "cached": len(used)}, as_json=as_json)


data.command()(split)


@data.command()
def caption(
    clips: Source,
    model: Annotated[
        str | None,
        typer.Option(
            help="A vision-language model: its folder, its name on the Hugging Face Hub, or with --url its name there. "
            "[default: Qwen/Qwen3-VL-4B-Instruct on a GPU with 11 GB free (20 without BF16), else HuggingFaceTB/SmolVLM-256M-Instruct]"
        ),
    ] = None,
    url: Annotated[str | None, typer.Option(help="A server with OpenAI's chat API, such as http://127.0.0.1:11434/v1.")] = None,
    hint: Annotated[str, typer.Option(help="What the model cannot see, such as: The pink cross is called zorb.")] = "",
    workers: Workers = None,
    encoding: Encoding = None,
    as_json: AsJson = False,
    languages: Annotated[str, typer.Option(help="Also translate every caption into these languages, such as de,ja,Swahili.")] = "",
) -> None:
    """Let a vision-language model describe the clips that have no caption. It is written beside the clip, as NAME.txt."""
    with err.status("reading the clips"):
        from aiprod.training.data.captions import CaptionProblems, with_caption_files, write_caption_files, write_captions
        from aiprod.training.data.rows import INTENDED_REASONS, check_text_encoding, read_rows
        from aiprod.training.data.translator import find_untranslated, parse_languages

        wanted = parse_languages(languages)
        rows = read_rows(clips, encoding=encoding)
        check_text_encoding(rows)  # a new caption would go before that of a table which cannot be read
    open_captioner = partial(_open_captioner, model, url=url, translates=bool(wanted))
    if workers is None:
        open_captioner = lru_cache(open_captioner)
    wordless = [row for row in rows if not row.caption and not row.error]
    remarks = CaptionProblems()

    def describe(shard: "Sequence[tuple[Row, Path]]") -> "CaptionProblems":
        return write_caption_files(shard, open_captioner(), hint=hint, watch=lambda done: None)

    if workers is not None:
        with progress_bar("describing", len(wordless)) as watch:
            for more in _on_workers(workers, describe, with_caption_files(wordless), runs_model=url is None, watch=watch):
                remarks.errors.update(more.errors)
                remarks.unheeded.update(more.unheeded)
    elif wordless:
        captioner = open_captioner()
        with progress_bar("describing", len(wordless)) as watch:
            remarks = write_captions(wordless, captioner, hint=hint, watch=watch)
    errors = {row.name: row.error for row in rows if row.error} | remarks.errors
    had = sum(bool(row.caption) for row in rows)
    written = len(wordless) - len(remarks.errors)
    missing = len(rows) - had - written
    record = {"had": had, "written": written, "missing": missing, "faults": errors}
    summary = f"{had} had captions, {written} were written, {missing} are missing"
    if wanted:
        lacking = find_untranslated(read_rows(clips, encoding=encoding) if written else rows, wanted)
        failed = _translate(lacking, wanted, open_captioner, workers=workers, runs_model=url is None)
        errors.update(failed)
        record["translated"] = len(lacking) - len(failed)
        summary += f"; {record['translated']} were translated, {len(failed)} lack a language"
    for line in together(remarks.unheeded | errors):
        warn(line)
    print_result(summary, record, as_json=as_json)
    if set(errors.values()) - INTENDED_REASONS:
        raise typer.Exit(FAILED)


def _translate(
    rows: "Sequence[Row]", wanted: Sequence[str], open_captioner: "Callable[[], Captioner]", *, workers: int | None, runs_model: bool
) -> dict[str, str]:
    """Return why some of these clips still lack a language."""
    from aiprod.training.data.translator import translate_captions

    def translate(shard: "Sequence[Row]") -> dict[str, str]:
        return translate_captions(shard, open_captioner(), wanted=wanted, watch=lambda done: None)

    captioner = open_captioner() if rows and workers is None else None
    with progress_bar("translating", len(rows)) as watch:
        if workers is not None:
            return dict(ChainMap(*_on_workers(workers, translate, rows, runs_model=runs_model, watch=watch)))
        return {} if captioner is None else translate_captions(rows, captioner, wanted=wanted, watch=watch)


def _on_workers[T, R](
    workers: int, work: Callable[[Sequence[T]], R], clips: Sequence[T], *, runs_model: bool, watch: Callable[[int], None]
) -> list[R]:
    """Run `work` on shards of the clips with Ray Data, and return each shard's result."""
    results = list[R]()
    done = 0
    with interruptible(), closing(data_workers(workers, runs_model=runs_model)(work, clips)) as coming:
        for shard, result in coming:
            results.append(result)
            watch(done := done + len(shard))
    return results


def _open_captioner(model: str | None, *, url: str | None, translates: bool) -> "Captioner":
    """Return the captioner for --model and --url. Downloading and loading a model show their own progress bars."""
    from aiprod.cli.training.caption_server import ServerCaptioner
    from aiprod.training.data.captions import LARGE_MODEL, OTHER_MODEL_HINT, SMALL_MODEL, LocalCaptioner, default_model
    from aiprod_components.local import best_device

    if url is not None:
        if model is None:
            raise InvalidRequestError(f"--url needs the name that the model has there; add --model, one of {url}/models", field="model")
        return ServerCaptioner(url, model=model)
    device = best_device()
    if model is None:
        model = default_model(device)
        if model == SMALL_MODEL and translates:
            way_out = f"add --model {LARGE_MODEL}, or the --url and --model of any chat model"
            raise InvalidRequestError(
                f"--languages needs a model that translates, and {SMALL_MODEL} writes only English; {way_out}", field="model"
            )
        if model == SMALL_MODEL:
            err.say(
                f"{SMALL_MODEL} describes the clips. It is quick, but invents details and misses motion; --model {LARGE_MODEL} is better"
            )
        else:
            err.say(f"{model} describes the clips; it takes 9 GB, and --model {SMALL_MODEL} 0.5 GB")
    if not is_named(model) and not Path(model).is_dir():
        message = f"--model {model} is neither a folder nor a name on the Hugging Face Hub; {OTHER_MODEL_HINT}, or give its server as --url"
        raise InvalidRequestError(message, field="model")
    return LocalCaptioner(fetch_folder(model), device=device)


def together(remarks: Mapping[str, str]) -> Iterator[str]:
    """Yield each remark once, with the first clip that it is about."""
    for remark, count in Counter(remarks.values()).items():
        name = next(name for name, said in remarks.items() if said == remark)
        others = f" and {count - 1} more" if count > 1 else ""
        yield f"{name}{others}: {remark}"


def show_clips(clips: "list[Clip]") -> None:
    """Print a line for each clip, and how many clips each size and length has."""
    header = ("clip", "size", "frames", "a second", "seconds", "notes")
    print_rows(header, [(clip.row.name, *_trained_as(clip), clip.reason or "; ".join(clip.notes)) for clip in clips])
    sizes = Counter(f"{size}, {frames} frames" for size, frames, *_ in map(_trained_as, clips) if frames)
    size_counts = "; ".join(f"{size}: {count}" for size, count in sizes.most_common())
    Terminal().say(f"sizes: {size_counts}")


def _trained_as(clip: "Clip") -> tuple[str, str, str, str]:
    bucket = clip.bucket
    info = clip.info
    if bucket is None or info is None:
        return "left out", "", "", ""
    size = f"{bucket.width}x{bucket.height}"
    if info.num_frames == 1:
        return size, "1", "", ""
    return size, str(bucket.num_frames), f"{bucket.frame_rate:g}", f"0 to {min(clip.end_seconds, info.seconds):.2f} of {info.seconds:.2f}"


def describe_clip(clip: "Clip") -> dict[str, Any]:
    """Convert a checked clip to JSON."""
    return {
        "video": clip.row.name,
        "caption": clip.row.caption,
        "other_captions": list(clip.row.other_captions),
        "bucket": None if clip.bucket is None else asdict(clip.bucket),
        "seconds": [0.0, round(clip.end_seconds, 3)] if clip.bucket is not None else None,
        "with_sound": clip.with_audio,
        "reason": clip.reason or None,
        "notes": list(clip.notes),
        "source": None if clip.info is None else asdict(clip.info),
    }
