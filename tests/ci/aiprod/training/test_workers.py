"""Workers of a Ray cluster train together, and a run survives the loss of one."""

import json
import signal
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from aiprod.training.finetune.planner import plan_run
from aiprod.training.on_ray.train_workers import _EventReader, _EventWriter, finetune_on_workers
from aiprod_components.errors import AiprodError, CheckpointError, InvalidRequestError
from tests.support.aiprod.training.runs import QUICK, Quiet
from tests.support.graph import ENVIRONMENT, SHARED
from tests.support.processes import read_commands


class Killer:
    """Kills a worker at the third step, once."""

    def __init__(self) -> None:
        self.said, self.steps = list[str](), list[int]()

    def say(self, text: str) -> None:
        self.said.append(text)

    def warn(self, text: str) -> None:
        self.said.append(text)

    @contextmanager
    def progress_bar(self, what: str, total: int) -> Iterator[Callable[[int], None]]:
        def watch(done: int) -> None:
            if what != "training":
                return
            if done >= 3 and not any(step >= 3 for step in self.steps):
                workers = [each for each, command in read_commands(recursive=True).items() if "RayTrainWorker" in " ".join(command)]
                workers[0].send_signal(signal.SIGKILL)
            self.steps.append(done)

        yield watch


@pytest.fixture(autouse=True)
def _own_cluster(request: pytest.FixtureRequest, monkeypatch: pytest.MonkeyPatch) -> None:
    if request.node.get_closest_marker("cluster"):
        SHARED.close()  # a process is in one cluster at a time; all tests of the shared one come before this folder
    for name, value in ENVIRONMENT.items():
        monkeypatch.setenv(name, value)


@pytest.mark.cluster
@pytest.mark.slow
def test_a_run_ends_though_a_worker_is_killed(clips: Path, tmp_path: Path) -> None:
    user_settings = QUICK | {"trigger": "zorb", "steps": 60, "save_every_seconds": 0.1}
    run = plan_run(clips, user_settings, folder=tmp_path / "run", watcher=Quiet(), workers=2)
    watcher = Killer()
    file = finetune_on_workers(run, workers=2, watcher=watcher)
    assert file == tmp_path / "run/zorb.safetensors" and file.is_file()
    assert "a worker was lost; the run goes on from its last checkpoint" in watcher.said
    logged = [json.loads(line)["step"] for line in (tmp_path / "run/log.jsonl").read_text().splitlines()]
    assert logged == list(range(10, 61, 10)) and watcher.steps.count(1) == 1


@pytest.mark.cluster
@pytest.mark.slow
def test_an_error_of_the_run_itself_ends_it_at_once(clips: Path, tmp_path: Path) -> None:
    run = plan_run(clips, QUICK | {"steps": 2, "learning_rate": 1e-12}, folder=tmp_path / "run", watcher=Quiet(), workers=2)
    with pytest.raises(AiprodError, match="the LoRA is zero: nothing was learnt"):
        finetune_on_workers(run, workers=2, watcher=Quiet())


@pytest.mark.parametrize("error", [InvalidRequestError("lower steps", field="steps"), CheckpointError("vae.safetensors is cut off")])
def test_only_what_the_user_can_mend_is_an_invalid_request(error: AiprodError, tmp_path: Path) -> None:
    with _EventReader(tmp_path / "story", Quiet()) as events:
        _EventWriter(tmp_path / "story", is_reporting=True).fail(error)
        events.tell()
    assert (type(events.error), str(events.error)) == (type(error), str(error))
