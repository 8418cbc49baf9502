"""Users' own programs call the API through a Serve handle, on a real cluster."""

import hashlib
import io
import sys
import time
from pathlib import Path

import av
import pytest
import ray
from ray import serve

from aiprod import AiprodError, VideoSettings
from aiprod_client import Client
from tests.support.docs.pages import ROOT, read_blocks
from tests.support.graph import TIMEOUT

pytestmark = pytest.mark.timeout(TIMEOUT + 60)

DEPLOYMENT, RAY_DATA = read_blocks("ray", (ROOT / "docs/extending/ray.md").read_text(encoding="utf-8"))


@pytest.fixture
def client(graph):
    with Client(graph.url) as client:
        yield client


def run(block):
    """Run a block of the manual, and return its variables."""
    names = {"__name__": "__main__"}
    exec(block.code, names)
    return names


def test_the_manuals_deployment_gets_a_video_and_catches_an_error(client):
    try:
        names = run(DEPLOYMENT)
        assert names["shop"].advert.remote("ball", "large").result().startswith("size: must be")
    finally:
        serve.delete("shop")
    with av.open(io.BytesIO(names["mp4"])) as file:
        assert [frame.width for frame in file.decode(video=0)] == [64] * 9
    job = next(job for job in client.iterate() if job.prompt == "a big red ball bounces")
    assert client.download(job).data == names["mp4"]


@pytest.mark.slow
def test_the_manuals_ray_data_job_gets_frames(client):
    rows = run(RAY_DATA)["rows"]
    assert sorted(row["id"] for row in rows) == [1, 2]
    for row in rows:
        job = client.retrieve(row["video_id"])
        assert row["frames"].shape == (9, 64, 64, 3)
        assert (job.prompt, job.frames_sha256) == (row["prompt"], hashlib.sha256(row["frames"].tobytes()).hexdigest())


@pytest.mark.skipif(sys.platform != "linux", reason="reads /proc")
@pytest.mark.usefixtures("graph")
def test_frames_lie_in_the_object_store():
    settings = VideoSettings(pipeline="distilled", size="128x128", num_frames=9)  # Ray sends results under 100 kB as copies
    frames = serve.get_app_handle("api").generate_frames.remote("a red ball", settings).result()
    mapped = [line.split()[0].split("-") for line in Path("/proc/self/maps").read_text().splitlines() if "plasma" in line]
    assert any(int(start, 16) <= frames.pixels.ctypes.data < int(end, 16) for start, end in mapped)
    assert hashlib.sha256(frames.pixels).hexdigest() == frames.frames_sha256


def test_cancelling_a_call_cancels_its_job(client):
    prompt = "a ball that nobody waits for"
    response = serve.get_app_handle("api").generate.remote(prompt, VideoSettings(num_frames=129))
    while not (jobs := [job for job in client.list().data if job.prompt == prompt]):
        time.sleep(0.1)
    response.cancel()
    while not (job := client.retrieve(jobs[0])).is_final:
        time.sleep(0.1)
    assert job.status == "cancelled"


@pytest.mark.slow
@pytest.mark.usefixtures("graph")
def test_a_caller_may_have_its_own_package_named_deployments(tmp_path):
    (tmp_path / "deployments").mkdir()
    (tmp_path / "deployments/__init__.py").write_text("OWNER = 'the user'")

    @serve.deployment(ray_actor_options={"num_cpus": 0})
    def measure(frames):
        return frames.pixels.shape

    def work():
        import deployments

        api = serve.get_app_handle("api")
        settings = VideoSettings(pipeline="distilled", size="32x32", num_frames=5)
        shape = serve.get_app_handle("measure").remote(api.generate_frames.remote("a red ball", settings)).result()
        try:
            api.generate.remote("a red ball", VideoSettings(model="absent")).result()
        except AiprodError as error:
            return deployments.OWNER, shape, api.generate.remote("a red ball", settings).result().media_type, error.code, error.field

    # A plain worker: the forked ones have imported AIPROD's package already.
    own = {"py_executable": sys.executable, "env_vars": {"PYTHONPATH": f"{tmp_path}:{ROOT}"}}
    serve.run(measure.bind(), name="measure", route_prefix=None)
    try:
        answer = ray.get(ray.remote(work).options(num_cpus=0, runtime_env=own).remote())
    finally:
        serve.delete("measure")
    assert answer == ("the user", (5, 32, 32, 3), "video/mp4", "model_not_found", "model")
