"""Run commands and servers as subprocesses, in a new user's home folder and environment."""

import os
import pty
import re
import signal
import socket
import subprocess
import sys
import time
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path
from tempfile import TemporaryDirectory

from aiprod.cli.serving.local_server import free_port
from tests.support.docs.pages import ROOT

BASH = ("bash", "-e", "-o", "pipefail", "-c")
# All that is inherited: how this machine reaches the hub.
INHERITED = re.compile(
    r"HF_ENDPOINT|HF_HUB_(\w+_TIMEOUT|DISABLE_XET)|SSL_CERT_(FILE|DIR)|(REQUESTS|CURL)_CA_BUNDLE",
)
# The last folder has what tests/cluster/run installs, such as grpcurl.
PATH = f"{Path(sys.executable).parent}:{os.environ['PATH']}:{ROOT / '.venv/programs/bin'}"
LOOPBACK = "127.0.0.1"
HTTP_PORT = 8000
GRPC_PORT = 9000
PORT_OPTION = re.compile(r" --port (\d+)")
STOP_SECONDS = 120  # `aiprod serve` promises 75


class Shell(ExitStack):
    """A user's two terminals: one for commands, and one for a server. Leaving it stops that."""

    def __init__(self, home):
        super().__init__()
        self.home = home
        self.folder = home / "work"
        self.folder.mkdir(parents=True)
        inherited = {name: os.environ[name] for name in os.environ if INHERITED.fullmatch(name)}
        self.variables = inherited | {
            "HOME": str(home),
            "TMPDIR": self.enter_context(TemporaryDirectory(ignore_cleanup_errors=True)),
            "PATH": PATH,
            "PYTHONPATH": str(ROOT),
            "LANG": "C.UTF-8",
        }
        # Until a server runs, calls go to a port that refuses them, never to a developer's server.
        closed = self.enter_context(socket.socket())
        closed.bind((LOOPBACK, 0))
        self._no_ports = dict.fromkeys((HTTP_PORT, GRPC_PORT), closed.getsockname()[1])
        self._ports = self._no_ports
        self._server = self.enter_context(ExitStack())

    @property
    def url(self):
        return f"http://{LOOPBACK}:{self._ports[HTTP_PORT]}"

    def run(self, code, *, language="sh", exit_code=0, answers=None):
        """Run a script, check its exit code, and return its stdout, with stderr if it must fail.

        With `answers` its input is a terminal, in which they are typed.
        """
        for shown, private in self._ports.items():
            code = re.sub(rf"{LOOPBACK}:{shown}\b", f"{LOOPBACK}:{private}", code)
        program = BASH if language == "sh" else ("python", "-c")
        pipes = {"stdout": subprocess.PIPE, "stderr": subprocess.PIPE}
        began = time.monotonic()
        with _keyboard(answers) as keys, self._start(*program, code, stdin=keys, **pipes) as process:
            out, err = process.communicate()
        sys.stdout.write(f"$ {code}\n{err}{out}({time.monotonic() - began:.0f} s)\n")
        assert process.returncode == exit_code, f"exit code {process.returncode}: {code}\n{err}"
        return out + err if exit_code else out

    def serve(self, command):
        """Start an `aiprod serve` on private ports in place of the last, and wait until it is ready."""
        self.stop_server()
        self._server.enter_context(self._serving(command))

    def stop_server(self):
        self._server.close()

    @contextmanager
    def _serving(self, command):
        port = free_port()
        shown = [HTTP_PORT, *map(int, PORT_OPTION.findall(command))]
        command = f"{PORT_OPTION.sub('', command)} --port {port}"
        log = self.home / f"serve-{port}.log"
        with log.open("w") as file, self._start(*BASH, command, stdout=file, stderr=file) as process:
            try:
                while not (ready := re.search(r"ready in .* gRPC at .*:(\d+)\n", log.read_text())):
                    assert process.poll() is None, f"{command}\n{log.read_text()}"
                    time.sleep(0.2)
                self._ports = dict.fromkeys(shown, port) | {GRPC_PORT: int(ready[1])}
                yield
            finally:
                self._ports = self._no_ports
                _signal(process, signal.SIGINT)
                process.wait(STOP_SECONDS)
                sys.stdout.write(f"$ {command}\n{log.read_text()}")
        assert process.returncode == 0, f"Ctrl-C ended {command} with {process.returncode}"

    @contextmanager
    def _start(self, *words, stdin=subprocess.DEVNULL, **streams):
        with subprocess.Popen(
            words,
            cwd=self.folder,
            env=self.variables | {"AIPROD_SERVER": self.url},
            text=True,
            start_new_session=True,
            stdin=stdin,
            **streams,
        ) as process:
            try:
                yield process
            finally:
                _signal(process, signal.SIGKILL)


def _signal(process, number):
    """Send a signal to a running command and its children, as a terminal does."""
    if process.poll() is None:
        with suppress(ProcessLookupError):
            os.killpg(process.pid, number)


@contextmanager
def _keyboard(answers):
    if answers is None:
        yield subprocess.DEVNULL
        return
    keys, terminal = pty.openpty()
    try:
        os.write(keys, answers.encode())
        yield terminal
    finally:
        os.close(keys)
        os.close(terminal)
