"""what `aiprod serve` does about a graph that does not get ready, and says of it"""

import subprocess
import sys
from types import SimpleNamespace

import pytest
from ray.serve.schema import ApplicationStatusOverview, DeploymentStatusOverview, ServeStatus

from deployments.local.cluster import REASON_FILE, describe_unready, noting_errors, start_ray
from tests.support.wording import mentions


def deployment(status, message=""):
    return DeploymentStatusOverview(status=status, status_trigger="UNSPECIFIED", replica_states={}, message=message)


def application(status, message="", **deployments):
    return ApplicationStatusOverview(status=status, message=message, last_deployed_time_s=0.0, deployments=deployments)


def test_deployments_that_are_not_ready_are_named_with_their_last_error():
    traceback = "The deployment failed to start 3 times in a row. Error:\nray::ServeReplica()\n  File x\nConfigError: the folder is gone\n"
    status = ServeStatus(
        applications={
            "miniature": application("DEPLOYING", text_encoder=deployment("HEALTHY"), denoiser=deployment("UPDATING", traceback)),
            "api": application("DEPLOY_FAILED", "the builder ended"),
            "other": application("RUNNING", family=deployment("HEALTHY")),
        }
    )
    said = "miniature/denoiser (updating): ConfigError: the folder is gone; api (deploy failed): the builder ended"
    assert describe_unready(status) == said


def test_before_there_is_an_application_that_is_said():
    assert describe_unready(ServeStatus()) == "Ray Serve has not started"


def exit_after(error):
    """As `serve run` does."""
    try:
        raise error
    except type(error):
        sys.exit()


def test_an_error_that_serve_prints_before_it_exits_is_noted(tmp_path):
    with pytest.raises(SystemExit), noting_errors(tmp_path):
        exit_after(TimeoutError("Proxies not available after 60s."))
    assert mentions((tmp_path / REASON_FILE).read_text(), "Ray ... Proxies not available after 60s; if")


def test_a_server_that_is_stopped_notes_nothing(tmp_path):
    with pytest.raises(SystemExit), noting_errors(tmp_path):
        exit_after(KeyboardInterrupt())
    assert not (tmp_path / REASON_FILE).exists()


def test_a_ray_that_a_busy_machine_starts_too_slowly_is_started_again(tmp_path, monkeypatch):
    started = []

    def init(**options):
        started.append(subprocess.Popen(["sleep", "600"]))
        if len(started) < 3:
            raise Exception("The current node timed out during startup.")  # as Ray does
        return SimpleNamespace(address_info={"session_dir": tmp_path})

    monkeypatch.setattr("ray.init", init)
    start_ray(tmp_path, dashboard=True)
    *failed, running = started
    assert [process.wait(10) for process in failed] == [-9, -9] and running.poll() is None
    running.kill()
    running.wait()
