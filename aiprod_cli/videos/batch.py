"""`aiprod batch`: a file of prompts -> a batch on a server -> a folder of videos; `aiprod batches …`: the batches of a server"""

from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path
from typing import Annotated

import typer

from aiprod_cli.exits import FAILED, RETURN_SECONDS, AsJson, ServerUrl, err, group, print_json
from aiprod_cli.terminal import moment, print_rows, progress_lines
from aiprod_cli.videos.batch_folder import TABLE, BatchFolder, Outcome, Pending, name_of
from aiprod_cli.videos.batch_rows import Row, read_rows
from aiprod_cli.videos.options import with_settings
from aiprod_cli.videos.outputs import ENDINGS
from aiprod_client.batches import Batch, BatchResult
from aiprod_client.client import Client
from aiprod_client.errors import AiprodClientError
from aiprod_client.retries import Retries
from aiprod_client.settings import VideoSettings

QUICK, PATIENT = Retries(most=1), Retries(most=round(RETURN_SECONDS / Retries.longest_delay))
SHOWN_ERRORS = 5

batches = group("batches", help="List and cancel the batches of a server.")


@with_settings
def batch(
    file: Annotated[Path, typer.Argument(help="A table with a column `prompt`, JSON lines, or a prompt on each line.", show_default=False)],
    output: Annotated[Path, typer.Option("--output", "-o", help=f"The folder for the videos and {TABLE}.", show_default=False)],
    hours: Annotated[int, typer.Option(min=1, max=168, help="Rows that are not finished after so many hours expire.")] = 24,
    server: ServerUrl = None,
    *,
    settings: VideoSettings,
) -> None:
    """Make a video for each row of a file, while the server has nothing else to do. Options fill in what a row leaves out.

    Ctrl-C stops the waiting alone. The same command goes on where it was, and makes what is missing or has changed. Exit code 1: a row has
    no video.
    """
    rows = read_rows(file, settings)
    with Client(server, retries=QUICK) as client:
        client.list_batches(limit=1)  # only a server that has answered is given time to return
    folder = BatchFolder(output)
    try:
        with Client(server, retries=PATIENT) as client:
            _make(client, [row for row in rows if row.error is None], folder, hours=hours)
    finally:
        folder.write_table(rows)
    failed = [outcome for outcome in map(folder.outcome_of, rows) if outcome.error]
    for outcome in failed[:SHOWN_ERRORS]:
        err.say(f"{outcome.id}: {outcome.error}")
    err.say(f"{len(rows) - len(failed)} of {len(rows)} videos are in {output}; {output / TABLE} lists all rows")
    if failed:
        raise typer.Exit(FAILED)


def _make(client: Client, rows: Sequence[Row], folder: BatchFolder, *, hours: int) -> None:
    """Collect the batch of an earlier run, then send the rows that have no video, but for those that have failed just now."""
    tried: dict[str, str] = {}
    if (pending := folder.read_pending()) is not None:
        try:
            tried = pending.digests if _collect(client, pending, folder) else {}
        except AiprodClientError as error:
            if error.code != "not_found":
                raise
            err.say("the server does not have the batch of the last run; its missing rows are sent again")
            folder.forget_pending()
    if missing := [row for row in rows if not folder.has_video(row.id, row.digest) and tried.get(row.id) != row.digest]:
        pending = Pending(client.upload_requests((row.id, row.body) for row in missing), hours, {row.id: row.digest for row in missing})
        folder.write_pending(pending)
        _collect(client, pending, folder)


def _collect(client: Client, pending: Pending, folder: BatchFolder) -> bool:
    """Create a batch, or find it again, and download its videos as they are finished. Return whether it was still running."""
    sent = client.create_batch(pending.file_id, hours=pending.hours, idempotency_key=pending.file_id)
    try:
        with progress_lines(console=err) as show:
            for result in client.follow_batch(sent, on_change=lambda now: show(now.id, _state(now), now.completed + now.failed, now.total)):
                custom_id = result.custom_id or ""
                if custom_id in pending.digests and not folder.has_video(custom_id, pending.digests[custom_id]):
                    folder.note(_download(client, result, id=custom_id, digest=pending.digests[custom_id], folder=folder.path))
    except KeyboardInterrupt:
        err.say(f"stopped waiting; the batch goes on, the same command collects it, and this ends it: aiprod batches cancel {sent.id}")
        raise
    folder.forget_pending()
    with suppress(AiprodClientError):  # then they expire; until then they count towards the tenant's limit
        ended = client.retrieve_batch(sent).record
        for file_id in filter(None, (ended["output_file_id"], ended["error_file_id"], pending.file_id)):
            client.delete_file(file_id)
    return not sent.is_final


def _download(client: Client, result: BatchResult, *, id: str, digest: str, folder: Path) -> Outcome:
    if (video := result.video) is None:
        return Outcome(id, digest, error=result.error.message if result.error else "")
    name = name_of(id, ENDINGS.get(video.media_type or "", ".mp4"))
    try:
        client.download(video, folder / name)
    except AiprodClientError as error:
        if error.status != 404:
            raise
        return Outcome(id, digest, error="the video was deleted or has expired before it was downloaded; run the command again")
    return Outcome(id, digest, name, video.id, video.seed)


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
    with Client(server, retries=QUICK) as client:
        found = client.list_batches(limit=limit)
    if as_json:
        print_json({"data": [each.record for each in found]})
    elif found:
        print_rows(("id", "made", "status"), ((each.id, moment(each.record["created_at"]), _state(each)) for each in found), spare=["made"])
    else:
        err.say("no batches; make one with: aiprod batch prompts.csv -o videos")


@batches.command()
def cancel(id: Annotated[str, typer.Argument(metavar="ID", help="The batch's id.", show_default=False)], server: ServerUrl = None) -> None:
    """Cancel a batch. Its finished videos stay."""
    with Client(server, retries=QUICK) as client:
        err.say(f"{id} is {client.cancel_batch(id).status}")
