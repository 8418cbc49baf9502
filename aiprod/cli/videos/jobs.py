"""Implement `aiprod jobs`, whose commands create, list, watch, download and cancel the videos of a server."""

from collections.abc import Callable
from contextlib import suppress
from dataclasses import asdict
from enum import StrEnum
from itertools import chain
from pathlib import Path
from typing import Annotated, Any

import typer

from aiprod.cli.durations import read_expires_in
from aiprod.cli.exits import RESTART_WAIT_SECONDS, AsJson, Refusals, ServerUrl, err, json_result, print_json, print_result, warn
from aiprod.cli.groups import group
from aiprod.cli.terminal import (
    Terminal,
    Warn,
    describe_left_out,
    format_time,
    job_fields,
    job_progress,
    print_fields,
    print_jobs,
    times_table,
)
from aiprod.cli.videos.ids import ID_HELP, expand_video_id
from aiprod.cli.videos.options import dict_without_repeats, make_warning_printer, with_settings
from aiprod.cli.videos.outputs import (
    GIF,
    STDOUT,
    SUFFIXES,
    check_media_output,
    is_stdout,
    with_format_of_path,
    with_image_defaults,
    write_named_by,
    write_output,
    write_stdout,
)
from aiprod_client.client import Client
from aiprod_client.retries import Retries
from aiprod_client.settings import VideoSettings
from aiprod_client.video import VideoJob, time_of
from aiprod_components.errors import InvalidRequestError
from aiprod_components.files import user_files


class Order(StrEnum):
    """The sort order of `aiprod jobs list`. The values are the API's."""

    NEWEST = "desc"
    OLDEST = "asc"


class Variant(StrEnum):
    """The values of `--variant`, which chooses the file of a video to download."""

    VIDEO = "video"
    THUMBNAIL = "thumbnail"
    SPRITESHEET = "spritesheet"
    LAST_FRAME = "last_frame"
    PREVIEW = "preview"


class Target(StrEnum):
    """The values of `--to`, which chooses what a signed link opens: one of a video's files, its stream, or its progress events."""

    VIDEO = "video"
    THUMBNAIL = "thumbnail"
    SPRITESHEET = "spritesheet"
    PREVIEW = "preview"
    STREAM = "stream"
    EVENTS = "events"


app = group("jobs", help="List, watch, download, cancel and reuse the videos of a server.")

# Arguments and options that several commands share.
VideoId = Annotated[str, typer.Argument(metavar="ID", help=f"The video's id, {ID_HELP}.", show_default=False)]
VideoIds = Annotated[list[str], typer.Argument(metavar="ID...", help=f"The id of each video, {ID_HELP}.", show_default=False)]
NewPrompt = Annotated[str, typer.Argument(metavar="PROMPT", help="What the new video shows.", show_default=False)]
NewFile = Annotated[
    Path | None,
    typer.Option("--output", "-o", help="Wait for the new video, and download it to this file. Ctrl-C stops waiting, but not the job."),
]
EndUser = Annotated[str | None, typer.Option(help="Your end user. Default for a video made from another: the original's end user.")]
Metadata = Annotated[
    list[str] | None,
    typer.Option(metavar="KEY=VALUE", help="A text of your own, such as order=1234. Can be repeated; inherited as --user is."),
]


@app.command("list")
def list_jobs(
    limit: Annotated[int, typer.Option(min=1, max=100, help="How many videos.")] = 20,
    after: Annotated[str | None, typer.Option(metavar="ID", help="Begin after this video.")] = None,
    order: Annotated[Order, typer.Option(help="Newest first (desc) or oldest first (asc).")] = Order.NEWEST,
    server: ServerUrl = None,
    as_json: AsJson = False,
) -> None:
    """List videos."""
    with _client(server) as client:
        page = client.list(limit=limit, after=after and expand_video_id(client, after), order=order.value)
    if as_json:
        print_json({"data": [job.record for job in page.data], "last_id": page.last_id, "has_more": page.has_more})
        return
    if not page.data:
        err.say("no videos; make one with: aiprod generate PROMPT")
        return
    print_jobs(page.data)
    if page.has_more:
        err.say(f"there are more: --after {page.last_id}")


@app.command()
def show(video: VideoId, server: ServerUrl = None, as_json: AsJson = False) -> None:
    """Show everything about a video."""
    with _client(server) as client:
        job = client.retrieve(expand_video_id(client, video, of_any_tenant=True))
    if as_json:
        print_json(dict(job.record))
    else:
        print_fields(job_fields(job))


@app.command()
def watch(
    video: VideoId,
    output: Annotated[Path | None, typer.Option("--output", "-o", help="Download the finished video to this file.")] = None,
    timeout: Annotated[float | None, typer.Option(min=0, help="Seconds to wait at most. [default: no limit]")] = None,
    server: ServerUrl = None,
    as_json: AsJson = False,
) -> None:
    """Wait until a video is finished, also over a restart of the server.

    Exit code 1: it failed or was cancelled. Ctrl-C stops the waiting, not the video.
    """
    if output is not None:
        check_media_output(output, as_json=as_json)
    job = _wait(server, video, output, show_warnings=make_warning_printer(), timeout=timeout)
    if not is_stdout(output):
        print_result(output or f"{job.id} is {job.status}", dict(job.record), as_json=as_json)


@app.command()
def cancel(videos: VideoIds, server: ServerUrl = None, as_json: AsJson = False) -> None:
    """Cancel videos that are waiting or being made."""
    with _client(server) as client:
        _change_each(client, videos, lambda video: client.cancel(video).status, as_json=as_json, of_any_tenant=True)


@app.command()
def delete(videos: VideoIds, server: ServerUrl = None, as_json: AsJson = False) -> None:
    """Delete videos and their files. Unfinished ones are cancelled first."""

    def delete_one(video: str) -> str:
        client.delete(video)
        return "deleted"

    with _client(server) as client:
        _change_each(client, videos, delete_one, as_json=as_json)


@app.command()
def download(
    video: VideoId,
    output: Annotated[
        Path | None, typer.Option("--output", "-o", help="The file to write, or - for stdout. [default: named by the prompt]")
    ] = None,
    variant: Annotated[Variant, typer.Option(help="Which file of the video.")] = Variant.VIDEO,
    server: ServerUrl = None,
    as_json: AsJson = False,
) -> None:
    """Download a finished video. Interrupted downloads resume."""
    check_media_output(output, as_json=as_json)
    with Client(server) as client:
        job = client.retrieve(expand_video_id(client, video))
        path = _download(client, job, output, variant=variant.value)
    make_warning_printer()(job.warnings)
    if not is_stdout(path):
        print_result(path, {"id": job.id, "output": str(path), "warnings": job.warnings}, as_json=as_json)


@app.command()
def link(
    video: VideoId,
    to: Annotated[Target, typer.Option(help="What the link opens.")] = Target.VIDEO,
    expires_in: Annotated[str, typer.Option(metavar="TIME", help="Such as 30m; at most 7d.")] = "1h",
    server: ServerUrl = None,
    as_json: AsJson = False,
) -> None:
    """Print a signed link that opens a video without an API key. With --json, print all its links."""
    seconds = read_expires_in(expires_in)
    with _client(server) as client:
        job = client.retrieve(expand_video_id(client, video))
        links = asdict(client.links(job, expires_in=seconds))
    make_warning_printer()(job.warnings)
    if as_json:
        print_json(links)
        return
    err.say(f"the link expires at {format_time(links['expires_at'])}, or when the video is deleted")
    if links["ends_with_key"]:
        warn(f"your API key expires then; a link for {expires_in} needs a key that lasts as long")
    typer.echo(links[to])


@app.command()
def play(
    video: VideoId,
    output: Annotated[Path | None, typer.Option("--output", "-o", help="The file to write. [default: standard output]")] = None,
    server: ServerUrl = None,
) -> None:
    """Pass a video on while it is made, as in `aiprod jobs play last | ffplay -`. Create it with --stream."""
    output = output or Path(STDOUT)
    check_media_output(output)
    show_warnings = make_warning_printer()
    with Client(server) as client:
        job = client.retrieve(expand_video_id(client, video))
        show_warnings(job.warnings)
        pieces = client.play(job, patience=RESTART_WAIT_SECONDS)
        first = next(pieces, b"")  # before a file is emptied for a video that has failed
        if is_stdout(output):
            write_stdout(chain([first], pieces))
        else:
            with suppress(BrokenPipeError), user_files.streaming(output) as file:  # it may be a named pipe
                for data in chain([first], pieces):
                    file.write(data)
                    file.flush()
        if not job.is_final:  # some warnings come only with the video
            show_warnings(client.retrieve(job).warnings)


@app.command()
@with_settings
def create(
    prompt: NewPrompt,
    output: NewFile = None,
    server: ServerUrl = None,
    as_json: AsJson = False,
    user: EndUser = None,
    metadata: Metadata = None,
    *,
    settings: VideoSettings,
) -> None:
    """Ask for a video, as `aiprod generate` does, and do not wait for it. Prints its id."""
    if output is not None:
        settings = with_format_of_path(settings, output)
    options = _job_options(user, metadata)
    dict_without_repeats([*settings.more.items(), *options.items()], option="the command")
    _create(server, lambda client: client.create(prompt, with_image_defaults(settings), **options), output, as_json=as_json)


@app.command()
def remix(
    video: VideoId,
    prompt: NewPrompt,
    output: NewFile = None,
    server: ServerUrl = None,
    as_json: AsJson = False,
    user: EndUser = None,
    metadata: Metadata = None,
) -> None:
    """Make a video like another one with a new prompt. Seed and settings stay. Prints the new id."""
    options = _job_options(user, metadata)
    _create(server, lambda client: client.remix(expand_video_id(client, video), prompt, **options), output, as_json=as_json)


@app.command()
def finish(
    video: VideoId,
    output: NewFile = None,
    server: ServerUrl = None,
    as_json: AsJson = False,
    user: EndUser = None,
    metadata: Metadata = None,
) -> None:
    """Make the video of a draft, which was asked for with --draft. Prints the new id."""
    options = _job_options(user, metadata)
    _create(server, lambda client: client.finish(expand_video_id(client, video), **options), output, as_json=as_json)


@app.command()
def extend(
    video: VideoId,
    prompt: NewPrompt,
    seconds: Annotated[float, typer.Option(help="How many seconds are added.")],
    output: NewFile = None,
    server: ServerUrl = None,
    as_json: AsJson = False,
    user: EndUser = None,
    metadata: Metadata = None,
) -> None:
    """Make a video that continues another one. Prints the new id."""
    options = _job_options(user, metadata)
    _create(server, lambda client: client.extend(expand_video_id(client, video), prompt, seconds, **options), output, as_json=as_json)


def _job_options(user: str | None, metadata: list[str] | None) -> dict[str, Any]:
    """Return those of `--user` and `--metadata` that are given, as arguments of the client."""
    options = {"user": user, "metadata": dict_without_repeats(map(_read_label, metadata or []), option="--metadata")}
    return {name: value for name, value in options.items() if value}


def _read_label(text: str) -> tuple[str, str]:
    key, _, value = text.partition("=")
    if not key or not value:
        raise InvalidRequestError(f"--metadata must be KEY=VALUE, such as order=1234, got {text!r}", field="metadata")
    return key, value


def _client(server: str | None) -> Client:
    """Return a client that gives up early: the person at the terminal can repeat the command."""
    return Client(server, retries=Retries(most=1))


def _change_each(client: Client, typed: list[str], change: Callable[[str], str], *, as_json: bool, of_any_tenant: bool = False) -> None:
    """Change videos, and print the state that `change` returns for each, or why it is refused."""
    refusals = Refusals()
    videos: list[str] = []
    for each in typed:  # all first: a deletion changes what `last` means
        with refusals.noting():
            videos.append(expand_video_id(client, each, of_any_tenant=of_any_tenant))
    with json_result(as_json) as record:
        record["data"] = []
        for video in dict.fromkeys(videos):
            with refusals.noting():
                status = change(video)
                record["data"].append({"id": video, "status": status})
                Terminal().say(f"{video} is {status}")
    refusals.exit_if_any()


def _create(server: str | None, create: Callable[[Client], VideoJob], output: Path | None, *, as_json: bool) -> None:
    if output is not None:
        check_media_output(output, as_json=as_json)
    with _client(server) as client:
        job = create(client)
    err.say(f"{job.status}; follow it with: aiprod jobs watch {job.id}")
    show_warnings = make_warning_printer()
    show_warnings(job.warnings)
    if output is not None:
        job = _wait(server, job.id, output, show_warnings=show_warnings)
    if not is_stdout(output):
        print_result(job.id, dict(job.record), as_json=as_json)


def _wait(server: str | None, video: str, output: Path | None, *, show_warnings: Warn, timeout: float | None = None) -> VideoJob:
    """Show a video's progress and warnings until it is finished, and download it if there is an output."""
    with Client(server) as client:
        whole = expand_video_id(client, video)
        try:
            with job_progress(console=err, warn=show_warnings) as shown:
                job = client.wait(whole, timeout=timeout, on_change=shown, patience=RESTART_WAIT_SECONDS)
        except KeyboardInterrupt:
            warn(f"stopped waiting; the video goes on, and this ends it: aiprod jobs cancel {whole}")
            raise
        err.print(times_table(map(time_of, job.stages)))
        if left_out := describe_left_out(job.stages):
            err.say(f"left out: {left_out}")
        if output is not None:
            _download(client, job, output)
    if job.draft:
        err.say(f"this is a draft; finish it with: aiprod jobs finish {job.id}")
    return job


def _download(client: Client, job: VideoJob, path: Path | None, *, variant: str = "video") -> Path:
    content = client.download(job, variant=variant)
    if path is None:
        path = write_named_by(job.prompt or "", content.data, content.media_type)
        size = content.size
    else:
        size = write_output(content.data, path)
    ending = path.suffix.lower().replace(".jpeg", ".jpg")
    err.say(f"{path}: {size:,} bytes, {'image/gif' if ending == GIF else content.media_type}")
    if ending not in ("", GIF, right := SUFFIXES.get(content.media_type, ending)):
        warn(f"{path} is {content.media_type}; rename it to {path.with_suffix(right)}, or programs may not open it")
    return path
