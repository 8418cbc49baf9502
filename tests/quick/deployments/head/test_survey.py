"""Test how Serve's description of a deployment shows whether its stage is serving, loading or unavailable."""

import pytest
from ray.serve._private.common import DeploymentStatusTrigger, ReplicaState

from deployments.head.survey import build_survey

NODES = [{"Alive": True, "Labels": {"aiprod-pool": "denoise"}, "Resources": {"CPU": 1}}]
STARTING, RUNNING = ReplicaState.STARTING, ReplicaState.RUNNING


@pytest.mark.parametrize(
    ("target", "replicas", "pool", "trigger", "expected"),
    [
        (1, [(RUNNING, "node")], "denoise", "CONFIG_UPDATE_COMPLETED", "serving"),
        (2, [(RUNNING, "node"), (STARTING, None)], "nowhere", "AUTOSCALING", "serving"),
        (1, [(ReplicaState.RECOVERING, None)], "denoise", "UNSPECIFIED", "serving"),
        (1, [(ReplicaState.PENDING_MIGRATION, "node"), (STARTING, None)], "nowhere", "CONFIG_UPDATE_COMPLETED", "serving"),
        (0, [], "nowhere", "DOWNSCALE_COMPLETED", "serving"),
        (1, [(STARTING, "node")], "denoise", "CONFIG_UPDATE_STARTED", "loading"),
        (1, [(STARTING, None)], "denoise", "HEALTH_CHECK_FAILED", "loading"),
        (1, [(STARTING, None)], "nowhere", "CONFIG_UPDATE_STARTED", "absent"),
        (1, [(STARTING, "node")], "denoise", "REPLICA_STARTUP_FAILED", "absent"),
    ],
)
def test_a_stage_serves_loads_or_is_absent(target, replicas, pool, trigger, expected):
    denoiser = {
        "target_num_replicas": target,
        "status_trigger": DeploymentStatusTrigger[trigger],
        "replicas": [{"state": state, "node_id": node, "start_time_s": 99.0} for state, node in replicas],
        "deployment_config": {"ray_actor_options": {"num_cpus": 1, "label_selector": {"aiprod-pool": pool}}},
    }
    survey = build_survey({"ltx2": {"status": "RUNNING", "deployments": {"denoiser": denoiser}}}, NODES, now=100.0)
    assert ("serving" if survey.serving else "loading" if survey.loading else "absent") == expected
    assert survey.serving | survey.loading <= {"ltx2.denoiser"}


def shared(args, status="RUNNING", state=RUNNING, pool="denoise"):
    stages = {
        "target_num_replicas": 1,
        "status_trigger": DeploymentStatusTrigger.UNSPECIFIED,
        "replicas": [{"state": state, "node_id": None, "start_time_s": 99.0}],
        "deployment_config": {"ray_actor_options": {"label_selector": {"aiprod-pool": pool}}},
    }
    config = {"import_path": "deployments.graph:shared", "args": args}
    return {"status": status, "deployed_app_config": config, "deployments": {"stages": stages}}


def test_a_family_in_shared_processes_is_as_far_as_each_of_its_stages():
    applications = {
        "large": shared({"families": [{"name": "wan"}], "stages": ["denoiser"]}, "DEPLOYING", STARTING, "nowhere"),
        "small": shared({"families": [{"name": "wan"}], "stages": ["text_encoder", "vae_decoder"]}),
        "other": shared({"families": [{"name": "flux"}]}),
        "refused": shared({"families": "mochi"}, "DEPLOY_FAILED"),
    }
    survey = build_survey(applications, NODES, now=100.0)
    assert (survey.applications["wan"], survey.applications["flux"]) == ("DEPLOYING", "RUNNING")
    assert survey.replicas["wan.text_encoder"] == survey.replicas["flux.denoiser"] == 1
    assert "wan.denoiser" not in survey.serving | survey.loading and "aiprod-pool=nowhere" in survey.why_unplaced("wan.denoiser")


@pytest.mark.parametrize(("own", "pool"), [("RUNNING", "DEPLOYING"), ("DEPLOYING", "RUNNING")])
def test_a_family_with_a_shared_pool_waits_for_both_applications(own, pool):
    applications = {
        "wan": {"status": own, "deployments": {}},
        "text": shared({"families": [{"name": "wan"}], "stages": ["text_encoder"]}, pool),
    }
    survey = build_survey(applications, NODES, now=100.0)
    assert survey.applications["wan"] == "DEPLOYING"
    assert survey.deployment_of("wan.text_encoder") == "text.stages"
