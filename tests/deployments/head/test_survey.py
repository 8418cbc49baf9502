"""Serve's description of a deployment -> whether its stage serves, loads, or cannot answer"""

import pytest
from ray.serve._private.common import DeploymentStatusTrigger, ReplicaState

from deployments.head.survey import survey_of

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
    survey = survey_of({"ltx2": {"status": "RUNNING", "deployments": {"denoiser": denoiser}}}, NODES, now=100.0)
    assert ("serving" if survey.serving else "loading" if survey.loading else "absent") == expected
    assert survey.serving | survey.loading <= {"ltx2.denoiser"}
