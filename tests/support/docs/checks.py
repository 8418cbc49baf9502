"""Check a command line or a YAML block of the manual, without running it."""

import shutil
import subprocess

import pytest
import typer
import yaml
from ray.serve.config import AutoscalingPolicy
from ray.serve.schema import DeploymentSchema, ServeApplicationSchema, ServeDeploySchema

from aiprod.capacity.pools import Pools
from aiprod.cli.main import app
from aiprod.training.miniature.recipe_files import read_recipe
from deployments.config.defaults import DISPATCHER, SHARED, SHARED_BUILDER
from deployments.config.policies import policy_errors
from deployments.config.settings import ApiArgs, DispatcherConfig, FamilyArgs, SharedArgs, SharedConfig, StageConfig
from deployments.service.parsing.films import ShotFields, film_schema
from deployments.service.parsing.uploads import MEDIA_NAMES

CLI = typer.main.get_command(app)


def parse(words):
    """Parse a command as `aiprod` does, without running it."""
    command, rest = CLI, words[1:]
    while rest and rest[0] in getattr(command, "commands", {}):
        command, rest = command.commands[rest[0]], rest[1:]
    assert not hasattr(command, "commands") or rest[0].startswith("-"), f"no such command: {words}"
    command.make_context(words[0], rest)


def check_yaml(code, tmp_path):
    """Validate a block with the model that reads such files."""
    snippet, file = yaml.safe_load(code), tmp_path / "snippet.yaml"
    file.write_text(code)
    if isinstance(snippet, list):
        for entry in snippet:
            (check_application if entry.keys() & {"args", "import_path", "deployments"} else check_deployment)(entry)
    elif "component" in snippet:
        read_recipe(file)
    elif "shots" in snippet:  # tests/quick/films/test_manual.py makes it with its files
        known = {*film_schema()["properties"], *ShotFields.model_fields, *MEDIA_NAMES, "size", "video"}
        assert {*snippet, *(name for shot in snippet["shots"] for name in shot)} <= known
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


def check_application(application):
    assert application.keys() <= ServeApplicationSchema.model_fields.keys()
    if "args" in application:
        served = SharedArgs if application.get("import_path") == SHARED_BUILDER else FamilyArgs
        (ApiArgs if application["name"] == "api" else served).model_validate(application["args"])
    assert application.get("autoscaling_policy", {}).keys() <= AutoscalingPolicy.model_fields.keys()
    stages = [each["name"] for each in application.get("deployments", [])]
    assert list(policy_errors({"import_path": "", **application}, at="it", stages=stages)) == []
    for deployment in application.get("deployments", []):
        check_deployment(deployment)


def check_deployment(deployment):
    assert DeploymentSchema.model_validate(deployment) and deployment.keys() <= DeploymentSchema.model_fields.keys()
    {DISPATCHER: DispatcherConfig, SHARED: SharedConfig}.get(deployment["name"], StageConfig).model_validate(
        deployment.get("user_config", {})
    )
