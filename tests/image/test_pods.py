"""The pods of the manifests run in the built image. KubeRay, the kubelet and the hub are stand-ins, and the CPU stands for GPUs."""

import copy
import subprocess
from contextlib import closing

import httpx2
import pytest
from safetensors.torch import load_file

from aiprod_components.media.decode import decode_video
from tests.support.aiprod.kubernetes.containers import StandInRuntime, mounted_image
from tests.support.aiprod.kubernetes.manifests import cluster, groups, kustomize, of_kind, serve_config
from tests.support.aiprod.kubernetes.overlays import SMALL_VIDEO, init, publish
from tests.support.aiprod.kubernetes.stand_ins import ray_pod
from tests.support.cluster.network import NET, ROOT, TIMEOUT, Network, until
from tests.support.cluster.nodes import KUBERAY, ONE_MACHINE
from tests.support.cluster.stores import SECRET, start_stores
from tests.support.components.architectures.diffusers.wan_runs import write_clips
from tests.support.hub import TOKEN, running_hub

pytestmark = [pytest.mark.image, pytest.mark.timeout(1800)]

MODEL = "wan2.2-5b"
KEYS = (
    "PGPASSWORD",
    "REDIS_PASSWORD",
    "AIPROD_PEPPER",
    "AWS_ACCESS_KEY_ID",
    "AWS_SECRET_ACCESS_KEY",
)
SMALL_NODES = ONE_MACHINE | {
    "AIPROD_DEVICE": "cpu",
    "RAY_enable_worker_prestart": "0",
    "RAY_prestart_worker_first_driver": "0",
    "RAY_worker_niceness": "0",
    "RAY_DEFAULT_OBJECT_STORE_MAX_MEMORY_BYTES": "200000000",
}
SHORT_RUN = "device=cpu steps=2 rank=2 threads=1 samples.count=0 size.num_frames=5 size.height=64 size.width=64"
COMPILE = """
import ctypes, shutil
from deployments.replica.gpu.device import set_up_torch
set_up_torch()
import torch
from triton.backends.nvidia.driver import libcuda_dirs
assert ctypes.CDLL("libcuda.so.1") and shutil.which("nvidia-smi") and libcuda_dirs()
assert torch.compile(lambda x: x.sin() + 1)(torch.zeros(8)).sum() == 8
"""


@pytest.fixture(scope="module")
def network(tmp_path_factory):
    with closing(Network(tmp_path_factory.mktemp("pods"))) as made:
        yield made


@pytest.fixture(scope="module")
def hub(network):
    """The model is gated, so a pod without HF_TOKEN fails."""
    with (
        pytest.MonkeyPatch.context() as patch,
        running_hub(network.folder / "hub", patch, address=f"{NET}.1") as running,
    ):
        patch.setenv("HF_TOKEN", TOKEN)
        running.gated.add(publish(running, MODEL, network.folder))
        yield running


@pytest.fixture(scope="module")
def documents(network, hub):
    overlay = init(network.folder / "overlay", MODEL, "--gpus", "H100:1", "--trial-stores")
    return kustomize(overlay) + kustomize(ROOT / "k8s/training")


@pytest.fixture
def runtime(network, hub, documents):
    secret = dict.fromkeys(KEYS, SECRET) | {"HF_TOKEN": TOKEN}
    more = SMALL_NODES | {"HF_ENDPOINT": hub.url}
    with (
        mounted_image() as image,
        closing(StandInRuntime(image, network, documents, secret=secret, more=more)) as made,
    ):
        yield made


def start_cluster(runtime, spec, *, head, variables):
    """Start the head and each group's least pods, one after the other; return them by name."""
    variables = variables | {"RAY_AUTH_MODE": "token", "RAY_AUTH_TOKEN": SECRET}
    pods = {
        head: runtime.start(
            head,
            ray_pod(spec, spec["headGroupSpec"], head=head, variables=variables),
        ),
    }
    pods[head].await_answer(52365, "/api/healthz")
    for group in spec["workerGroupSpecs"]:
        for number in range(group["minReplicas"]):
            name = f"{group['groupName']}-{number}"
            pods[name] = runtime.start(name, ray_pod(spec, group, head=head, variables=variables))
            pods[name].await_answer(52365, "/api/local_raylet_healthz")
    return pods


def ask_dashboard(head, method, path, **body):
    headers = {"authorization": f"Bearer {SECRET}"}
    url = f"http://{head.host.address}:8265/api/{path}"
    return httpx2.request(
        method,
        url,
        headers=headers,
        timeout=TIMEOUT,
        trust_env=False,
        **body,
    ).raise_for_status()


def is_serving(head):
    applications = ask_dashboard(head, "GET", "serve/applications/").json()["applications"]
    states = {each["status"] for each in applications.values()}
    assert "DEPLOY_FAILED" not in states, applications
    return states == {"RUNNING"}


def test_the_job_fetches_the_weights_and_the_cluster_makes_a_video_of_them(
    runtime,
    network,
    hub,
    documents,
):
    (job,) = of_kind(documents, "Job")
    runtime.start("weights", job["spec"]["template"]["spec"]).await_success()
    assert list(runtime.claims["aiprod-cache"].rglob("transformer/*.safetensors"))
    hub.sent.clear()

    start_stores(network)
    pods = start_cluster(runtime, cluster(documents), head="head", variables=KUBERAY)
    ask_dashboard(pods["head"], "PUT", "serve/applications/", json=serve_config(documents))
    until(lambda: is_serving(pods["head"]), "the applications run", pause=2)
    for pod in pods.values():
        for probe in ("startupProbe", "livenessProbe", "readinessProbe"):
            pod.await_probe(probe)

    assert pods["h100-0"].execute("aiprod", "keys", "create", "me", check=False).returncode == 2
    key = pods["cpu-0"].execute("aiprod", "keys", "create", "me").stdout.strip()
    client = (f"AIPROD_API_KEY={key}", "AIPROD_SERVER=http://cpu-1:8000")
    image = "from PIL import Image; Image.new('RGB', (64, 64), 'red').save('/tmp/red.png')"
    pods["cpu-0"].execute("python", "-c", image)
    request = ("a red ball", "--image", "/tmp/red.png", *SMALL_VIDEO)
    pods["cpu-0"].execute(*client, "aiprod", "generate", *request, "-o", "/cache/ball.mp4")
    assert decode_video((runtime.claims["aiprod-cache"] / "ball.mp4").read_bytes()).shape == (
        5,
        64,
        64,
        3,
    )
    assert hub.sent == []
    pods["head"].execute("aiprod", "drain", "--wait")


def test_the_training_job_makes_a_lora(runtime, documents):
    (job,) = of_kind(documents, "RayJob")
    data = runtime.claims["aiprod-training"]
    write_clips(data / "clips", [0, 40])
    head = start_cluster(
        runtime,
        job["spec"]["rayClusterSpec"],
        head="training-head",
        variables={},
    )["training-head"]
    entrypoint = job["spec"]["entrypoint"].replace("device=cuda", SHORT_RUN)
    ask_dashboard(head, "POST", "jobs/", json={"entrypoint": entrypoint, "submission_id": "it"})

    def status():
        return ask_dashboard(head, "GET", "jobs/it").json()["status"]

    until(lambda: status() not in ("PENDING", "RUNNING"), "the job has ended", pause=2)
    assert status() == "SUCCEEDED", ask_dashboard(head, "GET", "jobs/it/logs").json()["logs"]
    lora = load_file(data / "runs/zorb/zorb.safetensors")
    assert any(factor.any() for name, factor in lora.items() if "lora_B" in name)


def test_a_worker_finds_a_driver_where_gke_mounts_it_and_compiles(runtime, documents, tmp_path):
    """An empty library stands in for the driver."""
    for folder in ("lib64", "bin"):
        (tmp_path / folder).mkdir()
    tmp_path.chmod(0o755)
    (tmp_path / "bin/nvidia-smi").touch(0o755)
    subprocess.run(
        ["gcc", "-shared", "-xc", "/dev/null", "-o", tmp_path / "lib64/libcuda.so.1"],
        check=True,
        timeout=TIMEOUT,
    )
    spec = copy.deepcopy(groups(documents)["h100"]["template"]["spec"])
    spec["containers"][0]["command"] = ["python", "-c", COMPILE]
    runtime.start("compiler", spec, host_mounts=[(tmp_path, "/usr/local/nvidia")]).await_success()
