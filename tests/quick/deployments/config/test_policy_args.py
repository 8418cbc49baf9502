"""`autoscaling_policy` in serve_config.yaml: valid configs and mistakes."""

import pytest
import yaml

from aiprod_components.stage_table import STAGES
from deployments.config.autoscaling import POLICY
from deployments.config.defaults import with_defaults
from deployments.config.policies import policy_errors
from deployments.config.serve_config import check_config
from tests.support.graph import CONFIG, ROOT
from tests.support.wording import mentions

POOLED = [*ROOT.glob("examples/clusters/*.yaml"), *ROOT.glob("k8s/overlays/*/serve_config.yaml")]
FEEDING = ("text_encoder", "vae_encoder", "audio_encoder")  # of whose steps none waits for another in the replica


def scaled():
    """The config as it stands, its denoiser scaled by our policy and the other stages one each."""
    config = yaml.safe_load(CONFIG.read_text())
    family(config)["autoscaling_policy"] = {"policy_function": POLICY, "policy_kwargs": {"horizon_seconds": 20}}
    for stage in stages(config):
        stage.pop("num_replicas", None)
        stage["autoscaling_config"] = {"min_replicas": 1, "max_replicas": 1}
    denoiser(config)["autoscaling_config"] = {"min_replicas": 0, "max_replicas": 4}
    dispatcher(config).update(num_replicas=2, user_config={"slots": 2})
    return config


def family(config):
    return config["applications"][0]


def stages(config):
    return [each for each in family(config)["deployments"] if each["name"] in STAGES]


def denoiser(config):
    return next(each for each in stages(config) if each["name"] == "denoiser")


def dispatcher(config):
    return next(each for each in config["applications"][1]["deployments"] if each["name"] == "dispatcher")


def checked(config, folder):
    path = folder / "serve_config.yaml"
    path.write_text(yaml.safe_dump(config))
    return check_config(path)


@pytest.mark.parametrize("name", [POLICY, POLICY.replace(":", ".")])
def test_both_spellings_of_the_work_policy_are_accepted(tmp_path, name):
    config = scaled()
    family(config)["autoscaling_policy"]["policy_function"] = name
    assert checked(config, tmp_path) == config


MISTAKES = {
    "a misspelt argument": (
        lambda c: family(c)["autoscaling_policy"].update(policy_kwargs={"horizon": 20}),
        "miniature.autoscaling_policy.policy_kwargs.horizon is unknown; known are horizon_seconds,",
    ),
    "no horizon": (
        lambda c: family(c)["autoscaling_policy"].update(policy_kwargs={"horizon_seconds": 0}),
        "miniature.autoscaling_policy.policy_kwargs.horizon_seconds: ... got 0",
    ),
    "a misspelt key": (
        lambda c: family(c)["autoscaling_policy"].update(policy_args={}),
        "miniature.autoscaling_policy.policy_args ... mean policy_kwargs",
    ),
    "another policy": (
        lambda c: family(c)["autoscaling_policy"].update(policy_function="my.policies:Best"),
        f"miniature.autoscaling_policy.policy_function is 'my.policies:Best' ... {POLICY}",
    ),
    "the policy at one stage": (
        lambda c: denoiser(c)["autoscaling_config"].update(policy={"policy_function": POLICY}),
        "set it once, as miniature.autoscaling_policy",
    ),
    "nothing to scale": (lambda c: family(c).pop("deployments"), "miniature.autoscaling_policy has nothing to scale"),
    "a stage that the policy would not see": (
        lambda c: denoiser(c).update(num_replicas=2) or denoiser(c).pop("autoscaling_config"),
        "miniature.denoiser.autoscaling_config is missing ... fixed number",
    ),
    "more replicas than jobs at work": (
        lambda c: denoiser(c)["autoscaling_config"].update(max_replicas=5),
        "miniature.denoiser.autoscaling_config.max_replicas is 5 ... 4 jobs ... lower",
    ),
}


@pytest.mark.parametrize("mistake", MISTAKES)
def test_an_invalid_policy_is_refused(mistake, refusal_of):
    make, told = MISTAKES[mistake]
    config = scaled()
    make(config)
    assert mentions(refusal_of(config), told)


def test_slots_need_not_cover_all_replicas_together(tmp_path):
    config = scaled()
    refiner = next(each for each in stages(config) if each["name"] == "refiner")
    refiner["autoscaling_config"] = {"min_replicas": 0, "max_replicas": 4}
    assert checked(config, tmp_path)


@pytest.mark.parametrize("path", POOLED, ids=lambda path: str(path.relative_to(ROOT)))
def test_shipped_configs_fit_the_policy_and_give_stages_time_to_drain(path):
    config = yaml.safe_load(path.read_text())
    assert list(policy_errors(family(config), at="it", stages=STAGES)) == []
    short = {each["name"] for each in stages(config) if with_defaults(each)["graceful_shutdown_timeout_s"] < 300}
    assert short <= set(FEEDING)
