"""Implement `aiprod batch`, which sends a file of prompts to a server and downloads the videos into a folder.

`aiprod batches`, which lists and cancels a server's batches, is here too.
"""

from collections import defaultdict
from collections.abc import Iterable, Iterator, Sequence
from contextlib import suppress
from dataclasses import asdict
from functools import partial
from pathlib import Path
from typing import Annotated

import typer

from aiprod.cli.encoding_option import Encoding
from aiprod.cli.exits import FAILED, RESTART_WAIT_SECONDS, AsJson, ServerUrl, err, print_json, print_result, warn
from aiprod.cli.groups import group
from aiprod.cli.terminal import format_time, print_rows, progress_lines
from aiprod.cli.videos.batch_folder import RESULTS_TABLE, BatchFolder, Outcome, PendingBatch, video_file_name
from aiprod.cli.videos.batch_requests import MediaPlaceholder, Row
from aiprod.cli.videos.ids import ID_HELP, expand_batch_id
from aiprod.cli.videos.options import with_settings
from aiprod.cli.videos.outputs import SUFFIXES, command_inputs, refuse_stdout
from aiprod_client.batches import MAX_LINES, Batch, BatchResult
from aiprod_client.client import Client
from aiprod_client.errors import AiprodClientError
from aiprod_client.retries import Retries
from aiprod_client.settings import VideoSettings

ONE_RETRY = Retries(most=1)  # for requests that should fail quickly if there is no server
# Enough retries to outlast a restart of the server.
RETRIES_FOR_RESTART = Retries(most=round(RESTART_WAIT_SECONDS / Retries.longest_delay))
SHOWN_MESSAGES = 5  # the most errors or warnings printed; results.csv has all
# The limits on the number and the total size of the media files that one batch uploads. Both are half of a tenant's default quota.
MAX_MEDIA = 5000
MAX_MEDIA_BYTES = 1_000_000_000
UPLOAD_EXPIRY_SECONDS = 30 * 86_400  # uploads expire after 30 days, so that an abandoned batch does not fill the tenant's quota for good

batches = group("batches", help="List and cancel the batches of a server.")


@with_settings
def batch(
    file: Annotated[
        Path, typer.Argument(help="A table or workbook with a column `prompt`, JSON lines, or a prompt on each line.", show_default=False)
    ],
    output: Annotated[Path, typer.Option("--output", "-o", help=f"The folder for the videos and {RESULTS_TABLE}.", show_default=False)],
    hours: Annotated[int, typer.Option(min=1, max=168, help="Rows that are not finished after so many hours expire.")] = 24,
    server: ServerUrl = None,
    ignore_column: Annotated[list[str] | None, typer.Option(metavar="NAME", help="A column to leave out. Can be repeated.")] = None,
    prompt_column: Annotated[str | None, typer.Option(metavar="NAME", help="The column that has the prompts.")] = None,
    image_column: Annotated[str | None, typer.Option(metavar="NAME", help="The column that names each video's first frame.")] = None,
    plain_prompts: Annotated[
        bool, typer.Option("--plain-prompts", help="Send prompts as they are written, also where they seem to have settings in them.")
    ] = False,
    encoding: Encoding = None,
    as_json: AsJson = False,
    *,
    settings: VideoSettings,
) -> None:
    """Make a video for each row of a file, while the server has nothing else to do. Options fill in what a row leaves out.

    Ctrl-C stops only the waiting, not the batch. Repeat the command to resume: it makes the videos that are missing or whose
    rows have changed. The exit code is 1 if any row ends without a video.
    """
    from aiprod.cli.videos.batch_rows import read_rows  # imported late: it imports the pipelines, which other commands do not need

    refuse_stdout(output)
    read = partial(
        read_rows,
        file,
        settings,
        ignored=ignore_column or (),
        prompt_column=prompt_column,
        image_column=image_column,
        plain_prompts=plain_prompts,
        encoding=encoding,
    )
    try:
        with Client(server, retries=ONE_RETRY) as client:
            client.list_batches(limit=1)  # fails quickly if there is no server; the long retries below are only for a restart
            models = client.models()
    except AiprodClientError:
        read(say=warn)  # a mistake in the file is reported even without a server
        raise
    rows = read(models=models, say=warn)
    if refused := [row for row in rows if row.error]:  # warn now, not hours later when the batch ends
        warn(f"{len(refused)} of {len(rows)} rows are not sent; the first: {refused[0].error}")
    folder = BatchFolder(output, inputs={*command_inputs(), *(path for row in rows for path in row.files)})
    rows = folder.recognize(rows)
    valid = [row for row in rows if row.error is None]
    folder.check(valid)
    try:
        with Client(server, retries=RETRIES_FOR_RESTART) as client:
            _make(client, valid, folder, hours=hours)
    finally:
        table = folder.write_table(rows)
    outcomes = [folder.outcome_of(row) for row in rows]
    _show_warnings(outcomes)
    failed = [outcome for outcome in outcomes if outcome.error]
    for outcome in failed[:SHOWN_MESSAGES]:
        warn(f"{outcome.id}: {outcome.error}")
    err.say(f"{len(rows) - len(failed)} of {len(rows)} videos are in {output}; {table} lists all rows")
    record = {
        "output": str(output),
        "table": str(table),
        "completed": len(rows) - len(failed),
        "failed": len(failed),
        "rows": [asdict(outcome) for outcome in outcomes],
    }
    print_result(table, record, as_json=as_json)
    if failed:
        raise typer.Exit(FAILED)


def _show_warnings(outcomes: Iterable[Outcome]) -> None:
    """Show each warning once, with the first row that has it."""
    ids = defaultdict[str, list[str]](list)
    for outcome in outcomes:
        for warning in outcome.warnings:
            ids[warning].append(outcome.id)
    for warning, (first, *others) in list(ids.items())[:SHOWN_MESSAGES]:
        rows = f"{first} and {len(others)} more" if others else first
        warn(f"warning for {rows}: {warning}")
    if len(ids) > SHOWN_MESSAGES:
        warn(f"{RESULTS_TABLE} has all {len(ids)} warnings")


def _make(client: Client, rows: Sequence[Row], folder: BatchFolder, *, hours: int) -> None:
    """Collect the batch of an earlier run, then send the rows that have no video, except those that have just failed."""
    tried: dict[str, str] = {}
    if (pending := folder.read_pending()) is not None:
        try:
            tried = pending.digests if _collect(client, pending, folder) else {}
        except AiprodClientError as error:
            if error.code != "not_found":
                raise
            err.say("the server does not have the batch of the last run; its missing rows are sent again")
            folder.forget_pending()
            _delete_files(client, pending.media_ids)
    missing = [row for row in rows if not folder.has_video(row.id, row.digest) and tried.get(row.id) != row.digest]
    parts = list(_parts(missing))
    if len(parts) > 1:
        err.say(f"the rows and their media need {len(parts)} batches, which are sent one after another")
    for part in parts:
        pending = _upload(client, part, hours=hours)
        folder.write_pending(pending)
        _collect(client, pending, folder)


def _parts(rows: Iterable[Row]) -> Iterator[list[Row]]:
    """Split rows into batches whose media the server can store at once."""
    part: list[Row] = []
    media: set[MediaPlaceholder] = set()
    size = 0
    for row in rows:
        if len(part) >= MAX_LINES or len(media) >= MAX_MEDIA or size >= MAX_MEDIA_BYTES:
            yield part
            part = []
            media = set()
            size = 0
        part.append(row)
        new = row.media - media
        media |= new
        size += sum(medium.size for medium in new)
    if part:
        yield part


def _upload(client: Client, rows: Sequence[Row], *, hours: int) -> PendingBatch:
    """Upload each medium once, then the requests. If that fails, delete the media again."""
    media = {medium for row in rows for medium in row.media}
    file_ids: dict[MediaPlaceholder, str] = {}
    try:
        with progress_lines(console=err) as show:
            for medium in media:
                file_ids[medium] = client.upload_media(medium.source, expires_after=UPLOAD_EXPIRY_SECONDS)
                show("media", "uploading", len(file_ids), len(media))
        file_id = client.upload_requests(((row.id, row.body_with(file_ids)) for row in rows), expires_after=UPLOAD_EXPIRY_SECONDS)
    except BaseException:
        _delete_files(client, file_ids.values())
        raise
    return PendingBatch(file_id, hours, {row.id: row.digest for row in rows}, list(file_ids.values()))


def _delete_files(client: Client, file_ids: Iterable[str | None]) -> None:
    with suppress(AiprodClientError):  # then they expire; until then they count towards the tenant's limit
        for file_id in filter(None, file_ids):
            client.delete_file(file_id)


def _collect(client: Client, pending: PendingBatch, folder: BatchFolder) -> bool:
    """Create a batch, or find it again, and download its videos as they are finished. Return whether it was still running."""
    sent = client.create_batch(pending.file_id, hours=pending.hours, idempotency_key=pending.file_id)
    try:
        with progress_lines(console=err) as show:
            for result in client.follow_batch(sent, on_change=lambda now: show(now.id, _state(now), now.completed + now.failed, now.total)):
                custom_id = result.custom_id or ""
                if custom_id in pending.digests and not folder.has_video(custom_id, pending.digests[custom_id]):
                    folder.note(_download(client, result, id=custom_id, digest=pending.digests[custom_id], folder=folder))
    except KeyboardInterrupt:
        warn(f"stopped waiting; the batch goes on, the same command collects it, and this ends it: aiprod batches cancel {sent.id}")
        raise
    folder.forget_pending()
    _delete_files(client, pending.media_ids)
    with suppress(AiprodClientError):
        ended = client.retrieve_batch(sent).record
        _delete_files(client, (ended["output_file_id"], ended["error_file_id"], pending.file_id))
    return not sent.is_final


def _download(client: Client, result: BatchResult, *, id: str, digest: str, folder: BatchFolder) -> Outcome:
    if (video := result.video) is None:
        return Outcome(id, digest, error=result.error.message if result.error else "")
    try:
        content = client.download(video)
    except AiprodClientError as error:
        if error.status != 404:
            raise
        return Outcome(id, digest, error="the video was deleted or has expired before it was downloaded; run the command again")
    usual = video_file_name(id, SUFFIXES.get(video.media_type or "", ".mp4"))
    name = folder.files.write(usual, content.data)
    renamed = [] if name == usual else [f"{usual} is another file, so the result is {name}"]
    return Outcome(id, digest, name, video.id, video.seed, warnings=[*video.warnings, *renamed])


def _state(now: Batch) -> str:
    state = f"{now.status}, {now.completed} of {now.total} made"
    if now.failed:
        state += f", {now.failed} not"
    if obstacle := now.record.get("obstacle"):
        state += f", held up by {obstacle['code']}"
    return state


@batches.command("list")
def list_batches(
    limit: Annotated[int, typer.Option(min=1, max=100, help="How many batches.")] = 20, server: ServerUrl = None, as_json: AsJson = False
) -> None:
    """List the newest batches."""
    with Client(server, retries=ONE_RETRY) as client:
        found = client.list_batches(limit=limit)
    if as_json:
        print_json({"data": [each.record for each in found]})
    elif found:
        print_rows(
            ("id", "made", "status"),
            ((each.id, format_time(each.record["created_at"]), _state(each)) for each in found),
            optional_columns=["made"],
        )
    else:
        err.say("no batches; make one with: aiprod batch prompts.csv -o videos")


@batches.command()
def cancel(
    id: Annotated[str, typer.Argument(metavar="ID", help=f"The batch's id, {ID_HELP}.", show_default=False)],
    server: ServerUrl = None,
    as_json: AsJson = False,
) -> None:
    """Cancel a batch. Its finished videos stay."""
    with Client(server, retries=ONE_RETRY) as client:
        cancelled = client.cancel_batch(expand_batch_id(client, id))
    print_result(f"{cancelled.id} is {cancelled.status}", dict(cancelled.record), as_json=as_json)
