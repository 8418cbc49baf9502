"""A replica of the text encoder answers preset prompts without encoding them again."""

import asyncio
import shutil

import pytest
import torch
import yaml
from safetensors.torch import load_file, save_file

from aiprod_components.errors import ConfigError
from aiprod_components.miniature import SHIPPED_WEIGHTS
from aiprod_components.pipelines import parse_request
from deployments.config.serve_config import check_config
from deployments.config.settings import FamilyArgs
from deployments.messages.orders import Order
from deployments.replica.replica import StageReplica
from tests.support.graph import ROOT

ARGS, PROMPT = FamilyArgs(name="miniature"), "a red ball bounces"


@pytest.fixture(scope="module")
def replica():
    return StageReplica(ARGS, "text_encoder")


def encoded(replica, config, **fields):
    """Return the embeds of a request under a config, and whether they were preset."""
    family = ARGS.make()
    step = parse_request({"prompt": PROMPT, "seed": 1, **fields}, family=family).plan(family).steps[0]
    asyncio.run(replica.reconfigure(config))
    sealed = asyncio.run(replica.run(Order(step.name, step.call)))
    return sealed.open().embeds, sealed.receipts[0]["cache_hit"]


@pytest.mark.parametrize("pipeline", ["ti2vid_two_stages", "distilled"])
def test_the_first_request_with_a_preset_prompt_finds_its_embeds(replica, pipeline):
    preset, was_found = encoded(replica, {"prompts": [PROMPT]}, pipeline=pipeline)
    fresh, is_still_found = encoded(replica, {}, pipeline=pipeline)
    assert was_found and not is_still_found and torch.equal(preset, fresh)


def test_another_negative_prompt_is_encoded(replica):
    assert not encoded(replica, {"prompts": [PROMPT]}, negative_prompt="blue")[1]


def test_new_weights_encode_the_presets_again(replica, tmp_path):
    shutil.copy(SHIPPED_WEIGHTS / "text_encoder.json", tmp_path)
    weights = load_file(SHIPPED_WEIGHTS / "text_encoder.safetensors")
    halved = {name: each / 2 if each.is_floating_point() else each for name, each in weights.items()}
    save_file(halved, tmp_path / "text_encoder.safetensors")
    old, _ = encoded(replica, {"prompts": [PROMPT]})
    new, was_found = encoded(replica, {"prompts": [PROMPT], "weights": str(tmp_path)})
    assert was_found and not torch.equal(new, old)


def test_prompts_of_another_stage_are_refused(tmp_path):
    config = yaml.safe_load((ROOT / "serve_config.yaml").read_text())
    config["applications"][0]["deployments"] = [{"name": "denoiser", "user_config": {"prompts": [PROMPT]}}]
    (tmp_path / "config.yaml").write_text(yaml.safe_dump(config))
    with pytest.raises(ConfigError, match="move them to text_encoder"):
        check_config(tmp_path / "config.yaml")
