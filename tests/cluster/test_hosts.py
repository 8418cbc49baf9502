"""Jobs across hosts with disks of their own, whatever is lost. The tests share one cluster, and each leaves it whole.

They wait for events. How long recovery takes is measured by `make faults-cluster`.
"""

import io
import re
import time
from functools import partial

import av
import pytest
from PIL import Image

from aiprod_client import VideoSettings
from aiprod_client.grpc_client import GrpcClient, ask_for
from tests.support.cluster import faults
from tests.support.cluster.network import TIMEOUT, Network, until
from tests.support.cluster.nodes import POOLS, Cluster, documented
from tests.support.cluster.stores import start_stores
from tests.support.cluster.trickle import SMALL, Trickle

pytestmark = [pytest.mark.hosts, pytest.mark.timeout(4 * TIMEOUT)]


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    network = Network(tmp_path_factory.mktemp("hosts"))
    try:
        start_stores(network)
        started = Cluster(network)
        started.start(POOLS)
        started.await_running()
        yield started
    finally:
        network.close()


@pytest.fixture(scope="module")
def key(cluster):
    return cluster.create_key()


@pytest.fixture
def trickle(cluster, key):
    """Every test also asserts that each job was completed once, and that each request got a result or a 503."""
    cluster.await_running()
    with Trickle(cluster, key) as running:
        yield running
    assert running.faults() == []


def await_surveys(cluster):
    """Wait until every dispatcher has looked at the cluster once more, as each of these commands does."""
    cluster["api1"].run("aiprod", "drain")
    cluster["api1"].run("aiprod", "drain", "--undo")


def answers_between(trickle, begin, end):
    return {(each.route, each.status, each.retry_after) for each in trickle.answers if begin < each.at < each.at + each.seconds < end}


def test_a_video_from_an_image_is_made_across_hosts_though_the_head_is_lost_before_the_first_job(cluster, key):
    """First of all tests: no process has called another yet, and whatever a first call asks of the head would hang."""
    image = io.BytesIO()
    Image.new("RGB", (64, 64), "red").save(image, "PNG")
    with cluster.client(key) as client, cluster.client(key, "api2") as other:
        await_surveys(cluster)
        until(lambda: client.get("/readyz").is_success, "the API is ready")
        cluster["head"].kill()
        upload = {"input_reference": ("red.png", image.getvalue(), "image/png")}
        made = other.post("/v1/videos/sync", data={"prompt": "a red ball", **SMALL}, files=upload).raise_for_status()
        ready = until(lambda: "warning" in (answer := client.get("/readyz")).json() and answer, "the API misses the head")
    cluster.start_head()
    with av.open(io.BytesIO(made.content)) as video:
        assert sum(1 for _ in video.decode(video=0)) == SMALL["num_frames"]
    assert (ready.status_code, ready.json()["status"]) == (200, "ready")


@pytest.mark.parametrize("late_seconds", [0, pytest.param(3, marks=pytest.mark.central)])
def test_a_crash_of_the_denoiser_strands_no_job(cluster, trickle, late_seconds):
    blow = faults.crash(cluster, trickle, late_seconds=late_seconds)
    assert trickle.sql("SELECT status, lost > 0 FROM jobs WHERE id = %s", blow.job) == [("completed", True)]


@pytest.mark.parametrize("cut_seconds", [None, 30], ids=["killed", "cut off"])
def test_another_host_takes_over_from_a_lost_worker(cluster, trickle, cut_seconds):
    (before,) = cluster.replicas("denoiser").values()
    faults.lose_worker(cluster, trickle, cut_seconds=cut_seconds)
    assert [host.name for host in cluster.replicas("denoiser").values()] == list({"denoise1", "denoise2"} - {before.name})


def test_a_host_that_is_reclaimed_costs_no_attempt(cluster, trickle):
    blow = faults.reclaim_worker(cluster, trickle)
    assert trickle.sql("SELECT status, lost FROM jobs WHERE id = %s", blow.job) == [("completed", 0)]


def test_a_host_that_stands_still_for_some_seconds_stays_in_the_cluster(cluster, trickle):
    before = cluster.replicas("denoiser")
    (raylet,) = next(iter(before.values())).find("raylet")
    raylet.suspend()
    time.sleep(5)
    raylet.resume()
    trickle.await_flow()
    assert cluster.replicas("denoiser").keys() == before.keys()


def test_jobs_flow_without_the_head_and_no_stage_restarts(cluster, trickle):
    before = cluster.replicas("denoiser")
    faults.lose_head(cluster, trickle, seconds=20)  # which waits for new jobs before it starts a head
    assert cluster.replicas("denoiser").keys() == before.keys()
    # A new controller reports for a moment that the applications deploy.
    assert {answer.status for answer in trickle.answers if answer.route != "readyz"} == {200}


@pytest.mark.parametrize(("store", "refused"), [("postgresql", {"create", "videos", "graph", "metrics", "content"}), ("s3", {"content"})])
def test_while_a_store_is_cut_off_what_needs_it_gets_503_and_the_rest_is_answered(cluster, trickle, store, refused):
    blow = faults.cut_store(cluster, trickle, store=store, seconds=30)
    routes = {"create", "videos", "graph", "metrics", "content", "healthz", "readyz"}
    expected = {(route, 503, "5") if route in refused else (route, 200, None) for route in routes}
    assert answers_between(trickle, blow.began + 2, blow.counts_from) == expected


def test_one_api_goes_on_when_the_host_of_the_other_is_killed(cluster, trickle):
    blow = faults.lose_api(cluster, trickle)
    owners = [change.owner.partition("-")[0] for change in trickle.changes()[blow.job] if change.owner]
    assert (owners[0], owners[-1]) == ("api2", "api1")
    assert {answer.status for answer in trickle.answers if answer.route == "readyz"} == {200}, "a load balancer must keep this one"


def test_postgresql_closes_the_connections_of_a_vanished_host(cluster, trickle):
    connections = partial(trickle.sql, "SELECT pid FROM pg_stat_activity WHERE client_addr = %s", cluster["api2"].address)
    assert connections()
    faults.lose_api(cluster, trickle)  # its replacement has another address
    until(lambda: not connections(), "PostgreSQL has closed the lost host's connections", pause=1)


def test_a_second_cluster_whose_stages_never_come_claims_nothing(cluster, trickle):
    faults.start_second_cluster(cluster, trickle, seconds=10)
    owners = {change.owner.partition("-")[0] for changes in trickle.changes().values() for change in changes if change.owner}
    assert owners <= {"api1", "api2"}


def test_a_job_is_given_back_when_its_stage_has_no_node_left(cluster, key, trickle, request):
    job = trickle.start_draft()
    for name in ("denoise1", "denoise2"):
        cluster[name].kill()
        request.addfinalizer(partial(cluster.start_worker, name))
    until(lambda: trickle.changes()[job][-1].status == "queued", "the job is given back", pause=1)
    await_surveys(cluster)  # the other dispatcher may learn of the loss seconds later
    later = trickle.create()
    until(lambda: len(trickle.ids) > trickle.ids.index(later) + 2, "more jobs have come")
    until(lambda: not trickle.sql("SELECT id FROM jobs WHERE status = 'in_progress'"), "no job is held", pause=1)
    assert trickle.sql("SELECT attempt FROM jobs WHERE id = %s", later) == [(0,)]
    with cluster.client(key) as client:  # what the alert for a stage without a replica reads
        (denoiser,) = [each for each in client.get("/v1/graph").json()["families"]["miniature"]["stages"] if each["name"] == "denoiser"]
    assert denoiser["replicas"] == 0 and denoiser["queued"] >= 2


def test_a_drained_cluster_finishes_its_jobs_and_claims_no_more(cluster, key, trickle):
    job = trickle.start_draft()
    said = cluster["head"].run("aiprod", "drain", "--wait").stdout
    later = trickle.create()
    until(lambda: len(trickle.ids) > trickle.ids.index(later) + 2, "more jobs have come")
    seen = trickle.completed([job]), trickle.sql("SELECT status, attempt FROM jobs WHERE id = %s", later)
    with cluster.client(key) as client:
        warning = client.get("/readyz").json().get("warning", "")
    cluster["cpu"].run("aiprod", "drain", "--undo")
    assert "aiprod drain --undo" in warning
    assert seen == (True, [("queued", 0)]) and said.endswith("the cluster holds no job\n")


def test_cancelling_a_job_with_finished_steps_loads_no_torch_into_a_dispatcher(cluster, key):
    cluster.await_running()
    with cluster.client(key) as client:
        job = client.post("/v1/videos", json={"prompt": "a green ring", **SMALL, "num_inference_steps": 100}).json()["id"]
        until(lambda: client.get(f"/v1/videos/{job}").json()["stages"], "a step is finished", pause=0.05)
        assert client.post(f"/v1/videos/{job}/cancel").json()["status"] == "cancelled"
    dispatchers = [process for name in ("api1", "api2") for process in cluster[name].find("ray::ServeReplica:api:dispatcher")]
    assert len(dispatchers) == 2 and not [each.path for process in dispatchers for each in process.memory_maps() if "libtorch" in each.path]


def test_the_manuals_commands_make_a_video(cluster):
    cluster.await_running()
    create_key, generate = documented("an `api` host")
    assert cluster["head"].run(*documented("`head`")[2].split()).stdout.count("status: RUNNING") == 2
    key = re.search(r"ap_[\w-]{43}", cluster["api1"].run("bash", "-c", create_key).stdout)[0]
    cluster["api1"].run("bash", "-c", generate.replace("=KEY", f"={key}"))
    assert (cluster["api1"].disk / "ball.mp4").read_bytes()[4:8] == b"ftyp"


def test_grpc_works_across_hosts(cluster, key):
    with GrpcClient(f"{cluster['api2'].address}:9000", api_key=key) as client:
        video = client.create(ask_for("a blue star spins", VideoSettings(**SMALL)))
        assert list(client.watch(video.id))[-1].video.progress == 100
        assert client.download(video.id)[4:8] == b"ftyp"
