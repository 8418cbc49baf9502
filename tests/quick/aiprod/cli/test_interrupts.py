"""Ctrl-C and SIGTERM end a command whatever it is doing."""

import signal
import subprocess
import sys

import pytest

from tests.support.fresh import HANG_SECONDS

# One call into C says that it has begun, then holds the GIL for ever and looks at no signal.
STUCK = """
import itertools, os
def stuck(*_, **__):
    sum(itertools.chain(map(os.write, [1], [b"begun\\n"]), itertools.repeat(0)))
"""
BLOCK = """
import time
from aiprod.cli.interrupts import killed_if_stuck
try:
    with killed_if_stuck({seconds}):
        {work}
except KeyboardInterrupt:
    print("cleaned up")
"""
TRAIN = """
from aiprod.cli.main import app
from aiprod.training.finetune import planner as of_loras
from aiprod.training.pretrain import planner as of_models
of_loras.plan_run = of_models.plan_model = stuck
app()
"""


def interrupt(script, number, *arguments):
    """Send a signal once the script has begun, and return its exit code and further output."""
    command = [sys.executable, "-uc", STUCK + script, *arguments]
    with subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True) as process:
        try:
            assert process.stdout.readline() == "begun\n"
            process.send_signal(number)
            output = "".join(process.communicate(timeout=HANG_SECONDS))
        finally:
            process.kill()
    return process.returncode, output


@pytest.mark.parametrize("number", [signal.SIGINT, signal.SIGTERM])
def test_a_process_that_is_stuck_in_native_code_is_killed(number):
    code, output = interrupt(BLOCK.format(seconds=0.1, work="stuck()"), number)
    assert code == -signal.SIGKILL and "did not stop" in output


@pytest.mark.parametrize("number", [signal.SIGINT, signal.SIGTERM])
def test_a_process_that_responds_cleans_up(number):
    work = "os.write(1, b'begun\\n'); [time.sleep(0.01) for _ in itertools.count()]"
    assert interrupt(BLOCK.format(seconds=HANG_SECONDS, work=work), number) == (0, "cleaned up\n")


@pytest.mark.slow
@pytest.mark.parametrize("options", [["--trigger", "zorb"], ["--new-model", "tiny"]])
def test_stuck_training_ends(options, tmp_path):
    code, output = interrupt(TRAIN, signal.SIGTERM, "train", str(tmp_path), *options)
    assert code == -signal.SIGKILL and "did not stop" in output
