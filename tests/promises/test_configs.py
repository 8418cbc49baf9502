"""Start the configs that the last release shipped, as Serve does it: they are accepted, and what they say wins over the code."""

import json
from functools import cache
from pathlib import Path
from typing import Any

import pytest
import yaml
from ray._common.utils import import_attr
from ray.serve._private.api import call_user_app_builder_with_args_if_necessary
from ray.serve._private.application_state import override_deployment_info
from ray.serve._private.build_app import build_app
from ray.serve._private.deployment_info import DeploymentInfo
from ray.serve.schema import ServeApplicationSchema

from deployments.config.serve_config import check_config
from tests.promises.surface import RELEASED
from tests.support.tiny_models import make_folder, write_model

Config = dict[str, Any]
CONFIGS = [path for path in sorted(RELEASED.glob("*/configs/**/*.yaml")) if path.name != "pools.yaml"]
TINY = {  # the last part of `weights` -> the tiny model of diffusers that stands for it
    "Wan2.2-T2V-A14B": "wan-2.2-a14b",
    "Wan2.2-I2V-A14B": "wan-2.2-a14b-i2v",
    "Wan2.2-5B": "wan-2.2-5b",
    "FLUX.1-schnell": "flux-schnell",
}
PLACED = ("ray_actor_options", "placement_group_bundles", "placement_group_strategy", "max_replicas_per_node")  # kept apart by Serve


@pytest.fixture(scope="module")
def weights(tmp_path_factory: pytest.TempPathFactory) -> dict[str, Path]:
    """Tiny models: LTX-2 by its family's name, the others by their folders'."""
    folder = tmp_path_factory.mktemp("released")
    of_diffusers = {name: write_model(model, folder / name) for name, model in TINY.items()}
    return {"ltx2": make_folder(folder / "LTX-2.3", "2.3"), **of_diffusers}


@pytest.fixture(params=CONFIGS, ids=lambda path: str(path.relative_to(RELEASED)))
def released(request: pytest.FixtureRequest, weights: dict[str, Path], tmp_path: Path) -> Path:
    """A config with weights that are here: those that it names are the operator's."""
    config = json.loads(json.dumps(yaml.load(request.param.read_bytes(), yaml.CSafeLoader)))  # each alias becomes a copy
    for application in config["applications"]:
        for args in application["args"].get("families", [application["args"]]):
            if "weights" in args:
                args["weights"] = str(weights.get("ltx2" if args["name"] == "ltx2" else Path(args["weights"]).name, "random"))
    (tmp_path / "config.yaml").write_text(yaml.safe_dump(config), encoding="utf-8")
    return tmp_path / "config.yaml"


@cache
def build(import_path: str, args: str) -> dict[str, DeploymentInfo]:
    """Return the deployments that a builder makes of these JSON arguments. Many configs have the same, and Serve is slow at it."""
    app = call_user_app_builder_with_args_if_necessary(import_attr(import_path), json.loads(args))
    built = build_app(app, name="any", make_deployment_handle=lambda deployment, app: deployment.name).deployments
    return {each.name: DeploymentInfo(each._deployment_config, each._replica_config, 0, "") for each in built}


@cache
def started(application: str) -> Config:
    """Return the options that Serve gives the one deployment that an application's JSON names."""
    schema = ServeApplicationSchema.model_validate(json.loads(application))
    name = schema.deployments[0].name
    by_code = build(schema.import_path, json.dumps(schema.args))[name]
    info = override_deployment_info({name: by_code}, schema)[name]
    return info.deployment_config.model_dump() | {option: getattr(info.replica_config, option) for option in PLACED}


def test_a_released_config_starts_what_it_says(released: Path) -> None:
    for application in check_config(released)["applications"]:
        ServeApplicationSchema.model_validate(application)
        assert build(application["import_path"], json.dumps(application["args"], sort_keys=True))
        for said in application["deployments"]:
            found = started(json.dumps(application | {"deployments": [said]}, sort_keys=True))
            del said["name"]
            scaled = said.get("autoscaling_config")
            assert (found["autoscaling_config"] is None) is (scaled is None), "either a number of replicas or a range"
            assert {option: _as_said(found[option], value) for option, value in said.items()} == said


def _as_said(found: Any, said: Any) -> Any:
    """Of a block the options that the config gives; Serve adds its own defaults to them."""
    return {name: _as_said(found[name], value) for name, value in said.items()} if isinstance(said, dict) else found
