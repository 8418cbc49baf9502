"""Implement `aiprod data split`, which cuts long videos into clips at their scene changes and reports on each."""

import shlex
from collections.abc import Iterator, Sequence
from contextlib import closing
from pathlib import Path
from typing import TYPE_CHECKING, Annotated

import typer

from aiprod.cli.exits import FAILED, AsJson, err, print_result, warn
from aiprod.cli.interrupts import interruptible
from aiprod.cli.training.workers import Workers, data_workers
from aiprod.cli.videos.outputs import refuse_stdout
from aiprod_components.errors import InvalidRequestError

if TYPE_CHECKING:
    from aiprod.training.data.split import SplitSummary

SHOWN_TIMESTAMPS = 12  # the most timestamps of skipped scenes that one warning lists


def split(
    film: Annotated[Path, typer.Argument(help="A video of any length, or a folder of them.", show_default=False)],
    output: Annotated[Path, typer.Option("--output", "-o", help="The folder for the clips.")] = Path("clips"),
    longest: Annotated[float, typer.Option(min=0.5, help="A clip's maximum length in seconds; longer scenes are divided.")] = 5.0,
    side: Annotated[int, typer.Option(min=16, help="The maximum size of a clip's shorter side, in pixels.")] = 720,
    workers: Workers = None,
    as_json: AsJson = False,
) -> None:
    """Split long videos at their scene cuts into clips, each with its audio. Repeat an interrupted command to resume it."""
    refuse_stdout(output)
    with err.status("loading"):
        from aiprod.training.data.archive import SplitResult, list_source_videos, split_videos
        from aiprod.training.data.files import printable_name
        from aiprod.training.data.split import MIN_CLIP_SECONDS
        from aiprod.training.engine.disk import full_disk_errors
        from aiprod.training.finetune.estimate import format_duration
    films = list_source_videos(film, output)  # `film` is one video or a folder of videos
    root = film if film.is_dir() else film.parent  # messages give paths relative to this folder
    results = list[SplitResult]()
    ray_workers = None if workers is None else data_workers(workers, runs_model=False)
    with interruptible(), full_disk_errors(output), err.status("dividing") as status:

        def watch(seconds: float) -> None:
            """Show the progress. `seconds` is the length of the video material that has been read so far."""
            status.update(f"dividing: {len(results)} of {len(films)} videos, {format_duration(seconds)} read")

        splitting = split_videos(films, output, source_root=root, longest=longest, side=side, watch=watch, workers=ray_workers)
        with closing(splitting) as split_results:
            for result in split_results:
                if result.error is not None and not film.is_dir():  # in a folder, one bad video does not stop the others
                    raise result.error
                results.append(result)
                status.update(f"dividing: {len(results)} of {len(films)} videos")
                # `was_done` means that an earlier run split this video, and has printed its remarks.
                remarks = [] if result.outcome is None or result.was_done else _remarks_on(result.outcome, shortest=MIN_CLIP_SECONDS)
                for remark in [result.error.message] if result.error is not None else remarks:
                    warn(printable_name(f"{result.film.relative_to(root)}: {remark}") if film.is_dir() else remark)
    clips = [clip for result in sorted(results, key=lambda result: result.film) for clip in result.clips]
    errors = {printable_name(result.film): printable_name(result.error.message) for result in results if result.error is not None}
    if not clips:
        raise InvalidRequestError(
            f"{film} has no part of {MIN_CLIP_SECONDS:g} s or more that shows something; name another video", field="film"
        )
    scenes = sum(result.outcome.scenes for result in results if result.outcome is not None)
    earlier_clips = sum(len(result.clips) for result in results if result.was_done)
    clip_noun = "clips" if len(clips) > 1 else "clip"
    scene_noun = "scenes" if scenes > 1 else "scene"
    count_text = f"{len(clips)} {clip_noun} of {scenes} {scene_noun}"
    earlier_text = f", of which {earlier_clips} were there" if earlier_clips else ""
    err.say(f"{output}: {count_text}{earlier_text}; next: aiprod data caption {shlex.quote(str(output))}")
    print_result(output, {"output": str(output), "scenes": scenes, "clips": list(map(str, clips)), "faults": errors}, as_json=as_json)
    if errors:
        raise typer.Exit(FAILED)


def _remarks_on(outcome: "SplitSummary", *, shortest: float) -> Iterator[str]:
    yield from outcome.troubles
    if outcome.short:
        yield f"left out, as shorter than {shortest:g} s: {_scenes_at(outcome.short)}"
    if outcome.blank:
        yield f"left out, as empty: {_scenes_at(outcome.blank)}"
    if outcome.cropped:
        yield f"black bars were cropped from {outcome.cropped} of {outcome.clips} clips"


def _scenes_at(times: Sequence[float]) -> str:
    more = f" and {len(times) - SHOWN_TIMESTAMPS} more" if len(times) > SHOWN_TIMESTAMPS else ""
    noun = "scenes" if len(times) > 1 else "scene"
    listed = ", ".join(f"{at:.2f} s" for at in times[:SHOWN_TIMESTAMPS])
    return f"the {noun} at {listed}{more}"
