"""Print a command's results on stdout and its errors as one line on stderr, and choose its exit code."""

import io
import json
import os
import re
import sys
from collections.abc import Iterator, Mapping
from contextlib import ExitStack, contextmanager, redirect_stdout
from typing import Annotated, Any, NoReturn

import typer

from aiprod.cli.serving.server_setup import ServerError
from aiprod.cli.terminal import Terminal, printable
from aiprod_client.connection import DEFAULT_SERVER
from aiprod_client.errors import AiprodClientError, NoAnswerError
from aiprod_components.errors import AiprodError, ConfigError, ConflictError, InvalidRequestError, Subcode, with_hint
from aiprod_components.extras import explain_import

# The exit codes.
FAILED = 1
BAD_INPUT = 2

HIDE_BARS_VARIABLE = "HF_HUB_DISABLE_PROGRESS_BARS"  # the environment variable that hides the progress bars of downloads
RESTART_WAIT_SECONDS = 600.0  # how long a command waits for its server to restart in the middle of a job

# Advice to print with an error, by the error's subcode. The API's own advice names HTTP headers and routes, so it is
# replaced by advice that names commands and options.
HINTS: dict[str, str] = {
    Subcode.FILTER_MISSING: "name jobs by their ids, --tenant, --model or the like, or add --all",
    Subcode.KEY_MISSING: "set AIPROD_API_KEY to one, which `aiprod keys create TENANT` makes",
    Subcode.VIDEO_NOT_FOUND: "`aiprod jobs list` shows those there are",
    Subcode.BATCH_NOT_FOUND: "`aiprod batches list` shows those there are",
    Subcode.FIELD_UNKNOWN: "`aiprod models --json` lists the fields",
}
# Characters that `json.dumps` does not escape, although they break a line, control a terminal, or are invalid in UTF-8.
UNSAFE_IN_JSON = re.compile(r"[\x7f-\x9f\u2028-\u202e\u2066-\u2069\ud800-\udfff]")

# The console for progress and messages. `--quiet` silences it.
err = Terminal(stderr=True)

AsJson = Annotated[bool, typer.Option("--json", help="Print JSON.")]
ServerUrl = Annotated[str | None, typer.Option("--server", help=f"The server's URL. [default: $AIPROD_SERVER, or {DEFAULT_SERVER}]")]


def warn(text: str) -> None:
    """Print a line on stderr, also with --quiet."""
    (Terminal(stderr=True) if err.quiet else err).say(text)


def first_given_option(options: Mapping[str, object]) -> str | None:
    """Return the name of the first option that the user has set, or None. `options` has each option's value."""
    return next((name for name, value in options.items() if value), None)


@contextmanager
def quietly() -> Iterator[None]:
    """Hide progress, hints and download bars while the block runs."""
    with ExitStack() as stack:
        stack.callback(setattr, err, "quiet", err.quiet)  # restore the current value when the block ends
        err.quiet = True
        if HIDE_BARS_VARIABLE not in os.environ:
            os.environ[HIDE_BARS_VARIABLE] = "1"
            stack.callback(os.environ.pop, HIDE_BARS_VARIABLE)
        yield


@contextmanager
def exit_codes() -> Iterator[None]:
    """Print an expected error as one line, and exit with 2 for bad input, 1 for anything else."""
    try:
        yield
    except typer.Exit, typer.Abort:  # both are RuntimeErrors
        raise
    except (InvalidRequestError, ConfigError) as error:
        _fail(_for_the_shell(error), code=BAD_INPUT)
    except AiprodClientError as error:
        traced = f" (request {error.request_id})" if error.request_id and (error.status or 0) >= 500 else ""
        _fail(_for_the_shell(error) + traced, code=BAD_INPUT if error.is_bad_input else FAILED)
    except AiprodError as error:
        _fail(error.message, code=FAILED)
    except ImportError as error:
        _fail(explain_import(error), code=FAILED)
    except (ServerError, OSError, RuntimeError) as error:
        _fail(str(error), code=FAILED)


def _for_the_shell(error: AiprodClientError | AiprodError) -> str:
    """Return an error's message with a hint that names a command, where the API's hint names a header or a route."""
    if hint := HINTS.get(error.subcode or ""):
        return with_hint(error.message.removesuffix(f"; {error.hint}"), hint)
    if isinstance(error, NoAnswerError) and error.code == "unreachable":
        return f"{error.message}; start a server with `aiprod serve`, or name another one with --server"
    return error.message


def _fail(message: str, *, code: int) -> NoReturn:
    _say_error(message)
    raise typer.Exit(code)


def _say_error(message: str) -> None:
    typer.echo(f"aiprod: {printable(' '.join(message.split()))}", err=True)


class Refusals:
    """Collects the errors of a command that changes several ids, so that one refused id does not stop the others."""

    def __init__(self) -> None:
        self._exit_code = 0

    @contextmanager
    def noting(self) -> Iterator[None]:
        """Print an error that concerns only the block's id, and continue. Re-raise an error that would affect every id."""
        try:
            yield
        except InvalidRequestError as error:
            self.add(_for_the_shell(error), code=BAD_INPUT)
        except AiprodClientError as error:
            if not (error.is_bad_input or error.code == ConflictError.code):
                raise
            self.add(_for_the_shell(error), code=BAD_INPUT if error.is_bad_input else FAILED)

    def add(self, reason: str, *, code: int = FAILED) -> None:
        _say_error(reason)
        self._exit_code = max(self._exit_code, code)

    def exit_if_any(self) -> None:
        if self._exit_code:
            raise typer.Exit(self._exit_code)


def print_json(record: Any) -> None:
    text = json.dumps(record, indent=2, ensure_ascii=False)
    typer.echo(UNSAFE_IN_JSON.sub(lambda found: f"\\u{ord(found[0]):04x}", text))


def print_result(text: object, record: Any, *, as_json: bool) -> None:
    """Print a command's result on stdout: a line, or with --json the record."""
    if as_json:
        print_json(record)
    else:
        Terminal().say(str(text))


@contextmanager
def json_result(as_json: bool) -> Iterator[dict[str, Any]]:
    """Yield a record to fill in. With --json, redirect the block's output to stderr, and then print the record."""
    record: dict[str, Any] = {}
    if not as_json:
        yield record
        return
    with redirect_stdout(io.StringIO() if err.quiet else sys.stderr):
        yield record
    print_json(record)
