"""Test that an optional stage is deployed only when the family's args name a language model, and that configs are checked for it."""

import asyncio
import os
import shutil
from pathlib import Path
from types import SimpleNamespace

import pytest
import yaml

from aiprod_components.calls import EnhancePrompt
from aiprod_components.errors import ConfigError
from aiprod_components.miniature import SHIPPED_WEIGHTS
from deployments.config.serve_config import check_config
from deployments.config.settings import FamilyArgs
from deployments.graph import family
from deployments.head.stages import find_stages
from deployments.messages.orders import Order
from deployments.replica.replica import StageReplica
from tests.support.stage_classes import REQUIRED, stand_in
from tests.support.video_reward import make_video_reward

CONFIG = Path(__file__).parents[3] / "serve_config.yaml"


class Shouting:
    """In the place of a language model."""

    def __init__(self, family, *, device):
        pass

    def run(self, call, progress):
        return f"{call.prompt}!"


def stages_in(args):
    return list(family(args)._bound_deployment.init_kwargs)


def checked(folder, *, args, deployments):
    """serve_config.yaml with these args and deployments added to the family, as it is read."""
    config = yaml.safe_load(CONFIG.read_text())
    application, api = config["applications"]
    application["args"] |= args
    application["deployments"] += deployments
    api["args"]["families"] = [application["args"]]
    (folder / "config.yaml").write_text(yaml.safe_dump(config))
    return check_config(folder / "config.yaml")


def test_a_graph_has_an_optional_stage_only_where_it_is_asked_for(tmp_path):
    plain = stages_in(FamilyArgs(name="miniature"))
    assert set(REQUIRED) <= set(plain) and "prompt_enhancer" not in plain
    assert stages_in(FamilyArgs(name="miniature", prompt_enhancer=str(tmp_path))) == ["prompt_enhancer", *plain]


def test_a_config_may_name_a_language_model_and_what_its_stage_gets(tmp_path):
    (tmp_path / "config.json").write_text("{}")
    deployment = {"name": "prompt_enhancer", "user_config": {"threads": 2}}
    config = checked(tmp_path, args={"prompt_enhancer": str(tmp_path)}, deployments=[deployment])
    assert config["applications"][0]["deployments"][-1] == deployment


def test_a_language_model_that_is_not_there_is_named(tmp_path):
    with pytest.raises(ConfigError, match=r"miniature.args.prompt_enhancer is '.*absent'.*not a folder.*language model"):
        checked(tmp_path, args={"prompt_enhancer": str(tmp_path / "absent")}, deployments=[])


@pytest.mark.parametrize(
    ("argument", "lacking"),
    [
        ("reward", r"model_config.json, checkpoint-\*/model.pth.*VideoReward"),
        ("pose_estimator", r"config.json;.*ViTPose model"),
        ("depth_estimator", r"config.json;.*depth estimation model"),
        ("prompt_enhancer", r"config.json;.*language model"),
    ],
)
def test_an_empty_folder_of_a_model_is_refused_with_what_it_lacks(argument, lacking, tmp_path):
    (tmp_path / "empty").mkdir()
    with pytest.raises(ConfigError, match=rf"miniature.args.{argument} is '.*empty', which lacks {lacking}"):
        checked(tmp_path, args={argument: str(tmp_path / "empty")}, deployments=[])


def test_a_whole_folder_of_video_reward_and_an_empty_one_for_loras_are_accepted(tmp_path):
    make_video_reward(tmp_path / "reward")
    (tmp_path / "loras").mkdir()
    assert checked(tmp_path, args={name: str(tmp_path / name) for name in ("reward", "loras")}, deployments=[])


def test_options_of_an_optional_stage_that_nobody_asked_for_are_named(tmp_path):
    with pytest.raises(ConfigError, match=r"miniature.prompt_enhancer has no weights"):
        checked(tmp_path, args={}, deployments=[{"name": "prompt_enhancer"}])


def test_handles_are_made_only_for_the_familys_stages(monkeypatch):
    monkeypatch.setattr("ray.serve.get_deployment_handle", lambda stage, app_name: SimpleNamespace(options=lambda: (app_name, stage)))
    assert find_stages("miniature", stages=REQUIRED) == {stage: ("miniature", stage) for stage in REQUIRED}
    assert find_stages("miniature", stages=["prompt_enhancer"])["prompt_enhancer"] == ("miniature", "prompt_enhancer")


def test_an_enhanced_prompt_travels_from_replica_to_replica(monkeypatch):
    stand_in(monkeypatch, "prompt_enhancer", Shouting)
    replica = StageReplica(FamilyArgs(name="miniature"), "prompt_enhancer")
    sealed = asyncio.run(replica.run(Order("enhanced", EnhancePrompt("ein Ball"))))
    assert sealed.open() == "ein Ball!" and type(sealed.open()) is str
    assert [(receipt["step"], receipt["text"]) for receipt in sealed.receipts] == [("enhanced", "ein Ball!")]


def test_damaged_weights_of_a_stage_that_starts_with_its_first_call_are_refused_at_the_start(tmp_path):
    weights = shutil.copytree(SHIPPED_WEIGHTS, tmp_path / "weights", ignore=shutil.ignore_patterns("loras"))
    os.truncate(weights / "raft.safetensors", 5000)
    os.utime(weights / "raft.safetensors", (1, 1))  # or it may still be being copied
    with pytest.raises(ConfigError, match=r"miniature.optical_flow: .*raft.safetensors"):
        checked(tmp_path, args={"weights": str(weights)}, deployments=[])
