"""Define the options that filter jobs in `aiprod operator` and `aiprod usage`."""

from typing import Annotated

import typer

from aiprod.cli.videos.ids import ID_HELP

Tenant = Annotated[str | None, typer.Option(help="Only this tenant's jobs.")]
Key = Annotated[str | None, typer.Option(metavar="ID", help=f"Only the jobs of the API key with this id, {ID_HELP}.")]
User = Annotated[str | None, typer.Option(help="Only the jobs of this end user.")]
Model = Annotated[str | None, typer.Option(help="Only this model's jobs.")]
Status = Annotated[
    str | None,
    typer.Option(help="Only jobs that are queued, in_progress, completed, failed or cancelled."),
]
Error = Annotated[str | None, typer.Option(metavar="CODE", help="Only jobs with this error.")]
Since = Annotated[
    str | None,
    typer.Option(
        metavar="TIME",
        help="Only jobs from this time on: 2026-11, 2026-11-30, 2026-11-30T08:00 (UTC), or 2h for two hours ago.",
    ),
]
Until = Annotated[
    str | None,
    typer.Option(metavar="TIME", help="Only jobs up to this time. A month or a day includes all of that month or day."),
]
