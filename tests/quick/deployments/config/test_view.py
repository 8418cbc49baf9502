"""The typed view reads a config as Ray Serve does."""

import math

import pytest
import yaml
from ray.serve.config import AutoscalingConfig
from ray.serve.schema import DeploymentSchema, ServeApplicationSchema, ServeDeploySchema

from deployments.config.view import Autoscaling, Deployment, Proxies, ServeConfig, name_of
from tests.support.graph import CONFIG
from tests.support.wording import mentions

# As written -> the replicas at the start and at most, by Serve's manual.
REPLICAS = [
    ({}, 1, 1),
    ({"num_replicas": None}, 1, 1),
    ({"num_replicas": 3}, 3, 3),
    ({"num_replicas": 3, "autoscaling_config": None}, 3, 3),
    ({"num_replicas": "auto"}, 1, 100),
    ({"num_replicas": "auto", "autoscaling_config": {"min_replicas": 0}}, 0, 100),
    ({"autoscaling_config": {}}, 1, 1),
    ({"autoscaling_config": {"min_replicas": "2", "max_replicas": 4}}, 2, 4),
    ({"autoscaling_config": {"min_replicas": 0, "initial_replicas": 2, "max_replicas": 4}}, 2, 4),
]


def shipped_with(name, **options):
    config = yaml.safe_load(CONFIG.read_text())
    (deployment,) = [each for application in config["applications"] for each in application["deployments"] if each["name"] == name]
    del deployment["num_replicas"]
    deployment |= options
    return config


@pytest.mark.parametrize(("options", "first", "most"), REPLICAS, ids=str)
def test_replicas_are_counted_as_serve_counts_them(options, first, most):
    written = {"name": "denoiser", **options}
    deployment = Deployment.of(written)
    assert deployment.is_autoscaled == DeploymentSchema(**written).is_autoscaling_configured()
    assert (deployment.first_replicas, deployment.max_replicas) == (first, most)


def test_defaults_are_those_of_serve():
    for option in ("min_replicas", "upscale_delay_s", "downscale_delay_s", "downscale_to_zero_delay_s"):
        assert getattr(Autoscaling(), option) == getattr(AutoscalingConfig(), option), option
    theirs = ServeDeploySchema(applications=[])
    assert Proxies().proxy_location == theirs.proxy_location
    assert Proxies().http_options.port == theirs.http_options.port
    assert Proxies().grpc_options.port == theirs.grpc_options.port
    assert name_of({}) == ServeApplicationSchema(import_path="a:b").name


@pytest.mark.parametrize(
    ("options", "slots"), [({"num_replicas": 2, "autoscaling_config": None}, 32), ({"num_replicas": "auto"}, math.inf)], ids=str
)
def test_only_autoscaled_dispatchers_have_unlimited_slots(options, slots):
    assert ServeConfig(shipped_with("dispatcher", **options)).total_slots == slots


@pytest.mark.parametrize(
    ("options", "said"),
    [
        (
            {"autoscaling_config": {"max_replicas": "many"}},
            "miniature.denoiser.autoscaling_config.max_replicas: ... integer ... got 'many'",
        ),
        ({"autoscaling_config": {"min_replicas": -1}}, "autoscaling_config.min_replicas: ... 0, got -1"),
        ({"ray_actor_options": {"resources": {"disk": "big"}}}, "ray_actor_options.resources.disk: ... got 'big'"),
        ({"ray_actor_options": {"runtime_env": {"env_vars": {"A": 1}}}}, "runtime_env.env_vars.A: ... got 1; put it in quotes"),
    ],
    ids=str,
)
def test_a_value_that_serve_would_refuse_only_while_it_deploys_is_refused_at_once(options, said, refusal_of):
    assert mentions(refusal_of(shipped_with("denoiser", **options)), said)
