"""A service that was installed by the manual's three commands outlives accidents, and its commands say how it is."""

import json
import time

import pytest

from tests.support.kuberay.clients import LONG, SMALL, Clients, make_video
from tests.support.kuberay.node import kill, set_gpus, until
from tests.support.kuberay.site import deployment

pytestmark = [pytest.mark.kuberay, pytest.mark.timeout(3600)]

HEAD = "ray.io/node-type=head"
WORKERS = "ray.io/node-type=worker"
API = "aiprod-api=yes"
GPU_PODS = f"{WORKERS},!aiprod-api"
QUIET_SECONDS = 120


def is_healthy(site):
    return site.run("status", "--check").returncode == 0


def in_redis(site, command):
    return site.kubectl("exec", "deployment/redis", "--", "sh", "-c", f"REDISCLI_AUTH=$REDIS_PASSWORD redis-cli {command}")


def test_the_status_of_a_healthy_service_has_no_warning(serving):
    said = serving.succeed("status", "--check").stdout
    assert said.startswith("healthy: ") and "warning" not in said


def test_logs_have_the_lines_of_one_stage_or_one_job(serving):
    job = make_video(serving)
    of_stage = serving.succeed("logs", "denoiser").stdout.splitlines()
    assert any("/denoiser is ready" in line for line in of_stage) and not any("text_encoder" in line for line in of_stage)
    of_job = serving.succeed("logs", job).stdout.splitlines()
    assert any("completed" in line for line in of_job) and all(job in line for line in of_job)


def test_an_idle_pod_writes_fewer_than_ten_lines_a_minute(serving):
    time.sleep(QUIET_SECONDS)
    pods = serving.names() | serving.names("app.kubernetes.io/component=supervisor")
    written = {pod: serving.kubectl("logs", pod, "--all-containers", f"--since={QUIET_SECONDS}s").splitlines() for pod in pods}
    print({pod: len(lines) for pod, lines in written.items()})  # noqa: T201
    assert {pod: lines for pod, lines in written.items() if len(lines) >= 10 * QUIET_SECONDS / 60} == {}


def test_applying_again_or_a_changed_user_config_replaces_no_pod(serving):
    before = serving.names()
    with Clients(serving):
        serving.serve()
        with serving.editing("serve_config.yaml") as config:
            deployment(config, "dispatcher")["user_config"]["slots"] += 1
        serving.serve()
    assert before <= serving.names() and len(serving.clusters()) == 1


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
        serving.await_health()
    assert workers <= serving.names(WORKERS)


@pytest.mark.parametrize("pods", [API, GPU_PODS], ids=["api", "gpu"])
def test_a_deleted_worker_costs_no_call(serving, pods):
    before = serving.ready(pods)
    with Clients(serving):
        serving.kubectl("delete", "pod", min(before))
        until(lambda: len(serving.ready(pods)) >= len(before), "its successor")
    assert serving.ready(pods) != before


def test_a_burst_starts_a_further_pod_also_under_a_new_head(serving):
    serving.kubectl("delete", "pod", "--selector", HEAD)
    serving.await_health()
    with serving.editing("serve_config.yaml") as config:
        deployment(config, "denoiser")["autoscaling_config"]["upscale_delay_s"] = 0
    serving.serve()
    before = serving.names(GPU_PODS)
    with Clients(serving, backlog=9):
        until(lambda: serving.names(GPU_PODS) - before, "a further pod")


def test_an_upgrade_on_spare_gpus_takes_none_and_leaves_nothing_in_redis(serving):
    old = serving.await_one_cluster()
    set_gpus(6)
    serving.set_tag("next")
    with Clients(serving):
        assert "hands over" not in serving.serve().stderr
        until(lambda: old not in serving.clusters(), "the end of the old cluster")
    keys = in_redis(serving, 'keys "*"').split()
    assert len({key.partition("@")[0] for key in keys}) == 1  # Ray begins each with its cluster's id


def test_accepted_jobs_outlive_the_end_of_all_containers(serving):
    clients = Clients(serving)
    clients.close()
    for _ in range(3):
        clients.create(SMALL | {"num_inference_steps": 50, "num_frames": 33})
    before = serving.names()
    for pod in serving.items("pods"):
        kill(pod)
    until(lambda: serving.ready(API) - before, "new pods")
    clients.await_videos()
    serving.await_health()
    assert make_video(serving)


def test_a_cluster_that_redis_has_forgotten_is_replaced_while_it_serves(serving):
    old = serving.await_one_cluster()
    with Clients(serving):
        in_redis(serving, "flushall")
        until(lambda: old not in serving.clusters(), "the end of the old cluster")
    serving.await_health()


def test_after_the_loss_of_redis_data_and_of_the_head_the_service_returns_by_itself_and_finishes_its_jobs(serving):
    old = serving.await_one_cluster()
    clients = Clients(serving)
    clients.close()
    in_redis(serving, "flushall")
    for _ in range(3):
        clients.create(LONG)
    serving.kubectl("delete", "pod", "--selector", HEAD)
    began = time.monotonic()
    until(lambda: "has lost Ray's state" in serving.run("status").stdout, "a status that names the loss", pause=15)
    until(lambda: old not in serving.clusters(), "the end of the old cluster")
    clients.await_videos()
    serving.await_health()
    print(f"healthy after {time.monotonic() - began:.0f} s")  # noqa: T201
    assert make_video(serving)


def test_status_names_a_store_that_is_away(serving):
    serving.kubectl("scale", "deployment", "s3", "--replicas", "0")
    try:
        until(lambda: not is_healthy(serving), "another verdict")
        status = json.loads(serving.succeed("status", "--json").stdout)
    finally:
        serving.kubectl("scale", "deployment", "s3", "--replicas", "1")
    serving.await_health()
    assert (status["verdict"], status["problems"]) == ("degraded", ["deployment/s3: has no ready pod"])
