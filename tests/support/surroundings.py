"""Start every test run alike, whatever shell, machine or job started it."""

import atexit
import os
import re
import shutil
import signal
import sys
import tempfile
import time

from tests.support.nobody import NOBODY

PROGRAMS = ("AIPROD_TEST_CLIENTS", "AIPROD_TEST_COMFYUI", "AIPROD_TEST_FASTVIDEO", "AIPROD_TEST_SGLANG", "AIPROD_TEST_VLLM_OMNI")
KEPT = ("AIPROD_TEST_PATIENCE", "AIPROD_CHROMIUM", "AIPROD_PLAYGROUND_URL", *PROGRAMS)  # which are for the tests
RUN_FOLDER = "TEST_RUN_FOLDER"  # the variable that names a folder which all processes of a run share
# What the product, Ray, rich, typer and HTTP clients read: a developer's server, key, proxy or terminal is not the tests' business.
READ = re.compile(
    r"(AIPROD|OTEL|RAY|PG)_?[A-Z_a-z]+|(https?|all|no)_proxy|(NO|FORCE|CLI)_?COLOR(_FORCE)?|TTY_COMPATIBLE|COLUMNS|LINES|LANGUAGE|LC_.*",
    re.IGNORECASE,
)
SET = {
    "AIPROD_SERVER": NOBODY,  # or commands would ask a developer's own server on port 8000
    "LANG": "C.UTF-8",
    "TZ": "UTC",
    "TERM": "xterm",
    # Handles report to Serve from threads that outlive the tests' cluster. At exit such a report would start another cluster, whose
    # half-started process keeps the output open: `make test | tee log` would never end.
    "RAY_ENABLE_AUTO_CONNECT": "0",
    "RAY_ENABLE_WINDOWS_OR_OSX_CLUSTER": "0",  # in spite of its name: all addresses on loopback; Ray reads it when it is imported
    "RAY_AUTH_MODE": "disabled",  # a token file in the home folder would switch it on; Ray may read this once, when it is imported
}


def settle() -> None:
    """Call this before anything reads the environment; child processes inherit it."""
    for name in [name for name in os.environ if READ.fullmatch(name) and name not in KEPT]:
        del os.environ[name]
    os.environ.update(SET)
    if RUN_FOLDER not in os.environ:
        os.environ[RUN_FOLDER] = tempfile.mkdtemp(prefix="aiprod-tests-")
        atexit.register(shutil.rmtree, os.environ[RUN_FOLDER], ignore_errors=True)
    # Models offer what the user has trained: here nothing, since this folder is not there.
    os.environ["AIPROD_DATA"] = f"{os.environ[RUN_FOLDER]}/data-{os.getpid()}"
    # Off, or a test would find what another has kept. Those that switch it on stay out of the home folder.
    os.environ["AIPROD_START_CACHE_GB"] = "0"
    os.environ["AIPROD_START_CACHE"] = f"{os.environ[RUN_FOLDER]}/start-cache"
    # Images for containers set it; each of the hundreds of processes that tests start would compile the product anew.
    os.environ.pop("PYTHONDONTWRITEBYTECODE", None)
    sys.dont_write_bytecode = False
    time.tzset()
    os.umask(0o022)
    # A shell starts `command &` deaf to Ctrl-C, and children inherit that.
    signal.signal(signal.SIGINT, signal.default_int_handler)
