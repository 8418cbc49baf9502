"""JoyAI-Echo is rehearsed, laid out and warmed up."""

import json

from typer.testing import CliRunner

from aiprod.cli.main import app
from aiprod_components.hub.catalogue import CATALOGUE
from aiprod_components.local import NoProgress
from aiprod_components.stages import stages_of
from aiprod_components.trial_calls import trial_call
from tests.support.aiprod.kubernetes.overlays import k8s
from tests.support.hub import running_hub


def test_fit_rehearses_every_stage_with_a_first_frame(echo, served_echo):
    words = ["fit", "it", "--weights", str(echo), "--picture", "--size", "64x64", "--frames", "9", "--card", "H100", "--json"]
    ended = CliRunner().invoke(app, words, catch_exceptions=False)
    assert ended.exit_code == 0, ended.output
    assert {each["stage"] for each in json.loads(ended.stdout)["stages"]} == set(stages_of(served_echo.family))


def test_an_overlay_is_planned_by_its_name_without_fetching_weights(echo_apart, tmp_path, monkeypatch):
    published = CATALOGUE["joyai-echo"]
    with running_hub(tmp_path / "cache", monkeypatch) as hub:
        hub.publish(published.repository, echo_apart[0])
        hub.publish(published.args["text_model"], echo_apart[1])
        words = ("--gpus", "H100:2", "--request=size=64x64", "--trial-stores")
        ended = k8s("init", "joyai-echo", *words, "--output", tmp_path / "overlay")
    assert ended.exit_code == 0, ended.output
    assert not [file for file in hub.sent if file.endswith(".safetensors")]


def test_every_stage_answers_its_warm_up(served_echo):
    for stage in stages_of(served_echo.family):
        assert served_echo.stages[stage].run(trial_call(served_echo.family, stage), NoProgress()) is not None
