"""Define `--encoding` for the commands that read prompts, captions or tables."""

from typing import Annotated

import typer

from aiprod_components.files.text_files import check_encoding


def _check(name: str | None) -> str | None:
    """Validate the encoding's name, and report an unknown one as a usage error."""
    try:
        return None if name is None else check_encoding(name)
    except ValueError as error:
        raise typer.BadParameter(str(error)) from error


Encoding = Annotated[
    str | None,
    typer.Option(metavar="NAME", callback=_check, help="The encoding of text files that are not UTF-8, such as windows-1252 or gbk."),
]
