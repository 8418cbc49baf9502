"""A service that was installed by the manual's three commands outlives accidents, and its commands say how it is."""

import pytest

from tests.support.kuberay.clients import Clients, make_video
from tests.support.kuberay.node import kill, until

pytestmark = [pytest.mark.kuberay, pytest.mark.timeout(3600)]

HEAD = "ray.io/node-type=head"
WORKERS = "ray.io/node-type=worker"


def is_healthy(site):
    return site.run("status", "--check").returncode == 0


def test_the_status_of_a_healthy_service_has_no_warning(serving):
    said = serving.succeed("status", "--check").stdout
    assert said.startswith("healthy: ") and "warning" not in said


def test_logs_have_the_lines_of_one_stage_or_one_job(serving):
    job = make_video(serving)
    of_stage = serving.succeed("logs", "denoiser").stdout.splitlines()
    assert any("/denoiser is ready" in line for line in of_stage) and not any("text_encoder" in line for line in of_stage)
    of_job = serving.succeed("logs", job).stdout.splitlines()
    assert any("completed" in line for line in of_job) and all(job in line for line in of_job)


def test_an_autoscaler_that_crashes_starts_again_in_its_container(serving):
    def in_container(script):
        return serving.kubectl("exec", head, "--container", "autoscaler", "--", "sh", "-c", script).split()

    (head,) = serving.names(HEAD)
    find = "pgrep --full 'bin/[r]ay kuberay-autoscaler' || true"
    (first,) = in_container(find)
    in_container(f"kill -KILL {first}")
    until(lambda: set(in_container(find)) - {first}, "another autoscaler")
    assert serving.ready(HEAD) == {head}


@pytest.mark.parametrize("accident", ["deleted", "without its autoscaler"])
def test_a_head_is_replaced_while_the_workers_serve(serving, accident):
    (head,), workers = serving.pods(HEAD), serving.ready(WORKERS)
    with Clients(serving):
        if accident == "deleted":
            serving.kubectl("delete", "pod", head["metadata"]["name"])
        else:
            kill(head, "autoscaler")
        until(lambda: serving.ready(HEAD) - {head["metadata"]["name"]}, "another head")
        until(lambda: is_healthy(serving), "a healthy service")
    assert workers <= serving.names(WORKERS)
