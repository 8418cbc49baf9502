"""Run the `aiprod` command in this process."""

import os
from unittest.mock import patch

from typer.testing import CliRunner, Result

import aiprod.cli.videos.generate  # its help must not name the replaced address
from aiprod.cli.main import app
from tests.support.nobody import NOBODY


def run(*arguments: str, server: str = "", default: str = NOBODY) -> Result:
    """Run it with `server` as AIPROD_SERVER, and with `default` in the place of port 8000."""
    variables = {"AIPROD_SERVER": server, "AIPROD_API_KEY": "", "COLUMNS": "200"}
    with patch("aiprod_client.connection.DEFAULT_SERVER", default):
        return CliRunner().invoke(app, arguments, env=variables)


def refused(result: Result, *, code: int) -> str:
    """The one line of an error."""
    assert result.exit_code == code, result.output
    assert result.exception is None or isinstance(result.exception, SystemExit)
    *said_before, line = result.stderr.splitlines()
    assert line.startswith("aiprod: ")
    assert not any("Traceback" in earlier for earlier in said_before)
    return line.removeprefix("aiprod: ")


def aiprod(*words):
    """Run it with the server and the key that the test has put into the environment, if any."""
    variables = {"AIPROD_SERVER": None} if os.environ.get("AIPROD_SERVER") == NOBODY else {}
    with patch("aiprod_client.connection.DEFAULT_SERVER", NOBODY):
        return CliRunner().invoke(app, list(map(str, words)), env=variables)


def weights_in(files):
    return sorted(file for file in files if file.endswith(("safetensors", ".bin")))
