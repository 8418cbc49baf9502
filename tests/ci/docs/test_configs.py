"""The YAML and JSON blocks of the manual are accepted by the models that read such files."""

import json
import shutil
import subprocess

import pytest
import yaml
from ray.serve.config import AutoscalingPolicy
from ray.serve.schema import DeploymentSchema, ServeApplicationSchema, ServeDeploySchema

from aiprod_capacity.pools import Pools
from aiprod_components.lab.recipe_files import read_recipe
from deployments.config.defaults import DISPATCHER, SHARED, SHARED_BUILDER
from deployments.config.policies import policy_faults
from deployments.config.settings import ApiArgs, DispatcherConfig, FamilyArgs, SharedArgs, SharedConfig, StageConfig
from tests.support.docs.pages import blocks


@pytest.mark.parametrize("block", blocks("yaml"), ids=lambda block: block.page)
def test_a_config_in_the_manual_has_only_options_that_exist(block, tmp_path):
    snippet, file = yaml.safe_load(block.code), tmp_path / "snippet.yaml"
    file.write_text(block.code)
    if isinstance(snippet, list):
        for entry in snippet:
            (check_application if entry.keys() & {"args", "import_path", "deployments"} else check_deployment)(entry)
    elif "component" in snippet:
        read_recipe(file)
    elif "pools" in snippet:
        Pools.model_validate(snippet)
    elif "scrape_configs" in snippet:
        if shutil.which("promtool") is None:
            pytest.skip("promtool is not installed")
        subprocess.run(["promtool", "check", "config", "--syntax-only", file], check=True)
    elif "args" in snippet:
        check_application({"name": "a family", **snippet})
    else:
        assert snippet.keys() <= ServeDeploySchema.model_fields.keys()
        for application in snippet.get("applications", []):
            check_application(application)


@pytest.mark.parametrize("block", blocks("json"), ids=lambda block: block.page)
def test_json_in_the_manual_is_valid(block):
    assert json.loads(block.code)


def check_application(application):
    assert application.keys() <= ServeApplicationSchema.model_fields.keys()
    if "args" in application:
        served = SharedArgs if application.get("import_path") == SHARED_BUILDER else FamilyArgs
        (ApiArgs if application["name"] == "api" else served).model_validate(application["args"])
    assert application.get("autoscaling_policy", {}).keys() <= AutoscalingPolicy.model_fields.keys()
    stages = [each["name"] for each in application.get("deployments", [])]
    assert list(policy_faults({"import_path": "", **application}, at="it", stages=stages)) == []
    for deployment in application.get("deployments", []):
        check_deployment(deployment)


def check_deployment(deployment):
    assert DeploymentSchema.model_validate(deployment) and deployment.keys() <= DeploymentSchema.model_fields.keys()
    {DISPATCHER: DispatcherConfig, SHARED: SharedConfig}.get(deployment["name"], StageConfig).model_validate(
        deployment.get("user_config", {})
    )
