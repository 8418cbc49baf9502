"""Stand-ins for stages, which count their steps, and the calls that a stage's thread runs on them."""

import threading
import time
from concurrent.futures import wait
from dataclasses import dataclass, replace

import torch

from aiprod_components.tensors import TensorTree
from deployments.replica.execution.task import Task
from deployments.replica.progress import CallProgress
from deployments.scheduling.job_priority import JobClass, JobPriority

STEP = 0.005  # seconds


@dataclass(frozen=True)
class Counting:
    name: str
    total: int
    size: str = "small"
    done: int = 0
    rows: int = 1


class Counter:
    """A stepped stage whose steps take as long for one as for several, as on a device that one does not fill."""

    def __init__(self, fails=lambda states: None):
        self.steps = []
        self.fails = fails

    def start(self, call):
        return call

    def kind(self, state):
        return state.size

    def step(self, states):
        if error := self.fails(states):
            raise error
        time.sleep(STEP)
        self.steps.append("".join(sorted(state.name for state in states)))
        return [replace(state, done=state.done + 1) for state in states]

    def finish(self, state):
        return f"{state.name} took {state.done}"

    def preview(self, before, after):
        return None

    def save_checkpoint(self, state):
        return TensorTree.of(state.done)

    def resume(self, state, checkpoint):
        return replace(state, done=checkpoint.open(torch.device("cpu")))


class Whole:
    """A stage that answers each call as a whole."""

    def __init__(self):
        self.order = ""

    def run(self, call, progress):
        self.order += call.name


def turn_of(stage, call, *, tenant="", job_class=JobClass.INTERACTIVE, head_start=0.0, **more):
    priority = JobPriority(tenant, job_class=job_class, head_start=head_start)
    return Task(call, lambda: stage, progress=more.pop("progress", CallProgress()), priority=priority, **more)


def answered(thread, *turns):
    """Answer calls that arrive while the thread is busy."""
    gate = threading.Event()
    thread.submit(gate.wait)
    answers = [thread.submit_task(turn) for turn in turns]
    gate.set()
    wait(answers, 20)
    return [answer.exception() or answer.result() for answer in answers]
