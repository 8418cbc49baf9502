"""MiniMax-H3 is rehearsed, laid out and warmed up."""

import json

import pytest
from typer.testing import CliRunner

from aiprod.cli.main import app
from aiprod.training.finetune.planner import plan_run
from aiprod_components.errors import AiprodError
from aiprod_components.hub.catalogue import CATALOGUE
from aiprod_components.local import NoProgress
from aiprod_components.stages import stages_of
from aiprod_components.trial_calls import trial_call
from tests.support.aiprod.kubernetes.overlays import k8s
from tests.support.aiprod.training.awkward import moving, write
from tests.support.aiprod.training.runs import Quiet
from tests.support.hub import running_hub


def test_fit_rehearses_every_stage_with_a_reference(h3, served):
    words = ["fit", "it", "--weights", str(h3), "--arg", "workflow=ref2va", "--size", "64x64", "--card", "H100", "--json"]
    ended = CliRunner().invoke(app, words, catch_exceptions=False)
    assert ended.exit_code == 0, ended.output
    assert {each["stage"] for each in json.loads(ended.stdout)["stages"]} == set(stages_of(served().family))


def test_training_refuses_it(h3, tmp_path):
    write(tmp_path / "clips/a.mp4", moving(17), caption="a square", heard=False)
    with pytest.raises(AiprodError, match="train"):
        plan_run(tmp_path / "clips", {"model": "it", "weights": str(h3), "trigger": "zorb"}, folder=tmp_path / "run", watcher=Quiet())


def test_an_overlay_is_planned_by_its_name(h3, tmp_path, monkeypatch):
    with running_hub(tmp_path / "cache", monkeypatch) as hub:
        hub.publish(CATALOGUE["minimax-h3"].repository, h3)
        words = ("--gpus", "H100:2", "--arg", "workflow=ref2va", "--request=size=64x64", "--trial-stores")
        ended = k8s("init", "minimax-h3", *words, "--output", tmp_path / "overlay")
    assert ended.exit_code == 0, ended.output


@pytest.mark.parametrize("workflow", ["fl2va", "ref2va"])
def test_every_stage_answers_its_warm_up(workflow, served):
    model = served(workflow)
    for stage in stages_of(model.family):
        assert model.stages[stage].run(trial_call(model.family, stage), NoProgress()) is not None
