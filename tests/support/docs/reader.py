"""A reader of the manual types its blocks into a shell, and checks what they print and write."""

import re
import shutil
from functools import wraps
from itertools import groupby
from threading import Thread

import av

from aiprod_client import Client
from tests.support.docs.pages import ROOT, is_excerpt, select, shell_lines
from tests.support.docs.shell import Shell
from tests.support.hub import Hub

SERVE = re.compile(r"([A-Z_]+=\S+ )*aiprod serve\b")
WRITTEN = re.compile(r'(?: -o | --output | --save |\.save\("|\.write_to_file\(")([\w./-]+)')
MEDIA = (".mp4", ".png", ".wav")


def runs(*names):
    """Give a test's reader the blocks that `select` finds, and fail unless it types them all."""

    def decorate(test):
        @wraps(test)
        def checked(**fixtures):
            (reader,) = (each for each in fixtures.values() if isinstance(each, Reader))
            reader.blocks = list(dict.fromkeys(block for name in names for block in select(name)))
            test(**fixtures)
            assert not reader.blocks, f"not typed: {', '.join(map(str, reader.blocks))}"

        return checked

    return decorate


class Reader(Shell):
    """`blocks` are still to be typed. `hub` is an empty stand-in, unless the real one is asked for."""

    def __init__(self, home, *, real_hub=False):
        super().__init__(home)
        self.blocks = []
        if not real_hub:
            self.hub = self.enter_context(Hub(uploads=home / "uploads"))
            Thread(target=self.hub.serve_forever, args=[0.05], daemon=True).start()
            self.callback(self.hub.shutdown)
            self.variables["HF_ENDPOINT"] = self.hub.url

    def copy(self, source, name=None):
        """Put a file or folder, by default of the checkout, into the working folder."""
        copy = shutil.copytree if (ROOT / source).is_dir() else shutil.copy
        copy(ROOT / source, self.folder / (name or source))

    def type_all(self, **changes):
        """Type the remaining blocks, and return what each has printed."""
        return [self.type_next(**changes) for _ in range(len(self.blocks))]

    def type_next(self, *, shorten=None, fill=None, answers=None):
        """Type the next block, and return what it has printed.

        `shorten` has arguments that lessen the work, for the commands that begin with its keys.
        `fill` replaces what stands for a reader's own value, such as a folder.
        """
        block = self.blocks.pop(0)
        code = block.code
        for placeholder, value in (fill or {}).items():
            code = code.replace(placeholder, str(value))
        options = {"exit_code": int(block.marked("exit_code") or 0), "answers": answers}
        if block.language == "python":
            printed = self.run(code, language="python", **options)
            self._check_files(code)
        else:
            lines = [line for line in shell_lines(code) if not line.startswith(block.skipped)]
            printed = self._type([_shortened(line, shorten or {}) for line in lines], options)
        if block.output is not None:
            assert is_excerpt(block.output, printed), f"{block} prints:\n{printed}"
        return printed

    def finished_jobs(self):
        """Wait for the server's jobs, and return them, newest first. Raises for one that fails."""
        with Client(self.url) as client:
            return [client.wait(job) for job in client.iterate()]

    def frames(self, name):
        """Decode the first stream of a file in the working folder."""
        with av.open(self.folder / name) as file:
            return list(file.decode(file.streams[0]))

    def _type(self, lines, options):
        printed = ""
        for is_server, group in groupby(lines, key=lambda line: bool(SERVE.match(line))):
            if is_server:
                for line in group:
                    self.serve(line)
            else:
                script = "\n".join(group)
                printed += self.run(script, **options)
                self._check_files(script)
        return printed

    def _check_files(self, code):
        for name in () if " --plan" in code else WRITTEN.findall(code):
            assert (self.folder / name).exists(), f"{name} was not written"
            assert not name.endswith(MEDIA) or self.frames(name), f"{name} is empty"


def _shortened(line, shorten):
    return " ".join([line, *(more for start, more in shorten.items() if line.startswith(start))])
