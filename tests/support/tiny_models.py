"""Build each tiny model once for all processes of a run, and hand out copies."""

import os
import shutil
from functools import partial
from pathlib import Path

from filelock import FileLock

from tests.support.surroundings import RUN_FOLDER


def write_model(name, folder):
    """Copy one of diffusers' models into a folder."""
    from testbed.models import tiny_diffusers  # its imports take seconds

    return _copy(name, partial(tiny_diffusers.write_model, name), folder)


def make_folder(folder, version):
    """Copy a version of LTX-2 into a folder."""
    from testbed.models import tiny_ltx2

    return _copy(f"ltx-{version}", partial(tiny_ltx2.make_folder, version=version), folder)


def write_aiprod(folder):
    """Copy an AIPROD v2 with random weights into a folder."""
    from testbed.models import tiny_aiprod

    return _copy("tiny-aiprod", tiny_aiprod.write_model, folder)


def write_h3(folder):
    """Copy MiniMax-H3 into a folder."""
    from testbed.models import tiny_h3

    return _copy("h3", tiny_h3.write_h3, folder)


def write_echo(folder):
    """Copy JoyAI-Echo into a folder."""
    from testbed.models import tiny_echo

    return _copy("echo", tiny_echo.write_echo, folder)


def _copy(name, build, folder):
    built = Path(os.environ[RUN_FOLDER], name)
    with FileLock(f"{built}.lock"):
        if not built.exists():
            build(Path(f"{built}.partial")).rename(built)
    return shutil.copytree(built, folder, dirs_exist_ok=True)
