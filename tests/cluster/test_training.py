"""Two workers on two hosts prepare clips and train a new model, by the commands alone. The hosts share one folder, as by NFS."""

import json
import re
import shutil
from concurrent.futures import ThreadPoolExecutor

import pytest

from aiprod.training.pretrain.parts import REQUIRED
from tests.support.aiprod.training.awkward import tone, write
from tests.support.aiprod.training.new_models import SIZE, real_frames
from tests.support.cluster.network import BOOT, ROOT, Network, until
from tests.support.cluster.nodes import NO_CLOUD, ONE_MACHINE, SMALL
from tests.support.cluster.stores import SECRET
from tests.support.components.models.t5 import write_mt5

pytestmark = [pytest.mark.hosts, pytest.mark.timeout(1800)]

ENVIRONMENT = ONE_MACHINE | {
    "RAY_ADDRESS": "head:6379",
    **dict(re.findall(r"(RAY_grpc\w+)=(\d+)", (ROOT / "docs/training/long-runs.md").read_text())),
    "RAY_AUTH_MODE": "token",
    "RAY_AUTH_TOKEN": SECRET,
    "RAY_USAGE_STATS_ENABLED": "0",
    "XDG_CACHE_HOME": "/mnt/cache",
    "HF_HUB_OFFLINE": "1",
    "COLUMNS": "200",
}
# A stand-in for a vision model's server, which names the host that asks. It leaves a mark, and waits while the file `hold` exists.
CAPTIONER = """
import http.server, json, os, socket, time
class Handler(http.server.BaseHTTPRequestHandler):
    def do_POST(self):
        self.rfile.read(int(self.headers["content-length"]))
        host = socket.gethostbyaddr(self.client_address[0])[0]
        open(f"/mnt/asked-by-{host}", "w").close()
        while os.path.exists("/mnt/hold"):
            time.sleep(0.1)
        self.send_response(200)
        self.end_headers()
        self.wfile.write(json.dumps({"choices": [{"message": {"content": f"A scene, seen by {host}."}}]}).encode())
http.server.ThreadingHTTPServer(("head", 8080), Handler).serve_forever()
"""
SETTINGS = [
    "--new-model tiny --steps 2 simple.steps=12 text_encoder=/mnt/t5 precision=float32 threads=1 save_every_seconds=0.01",
    *(f"size.{name}={value}" for name, value in SIZE.items()),
    *(f"{part}.batch=2 {part}.at_once=1 {part}.learning_rate=0.001" for part in REQUIRED),
]


class Hosts:
    def __init__(self, network, shared):
        self.network = network
        self.shared = shared

    def start(self, name, options="--address=head:6379 --num-cpus=1", then="sleep infinity"):
        script = f"{NO_CLOUD}; ray start {options} {SMALL}; touch /tmp/started; {then}"
        host = self.network.start(name, script, ENVIRONMENT, boot=f"mount --bind {self.shared} /mnt; {BOOT}")
        until((host.disk / "started").exists, f"{name} has joined")

    def aiprod(self, words):
        return self.network.hosts["head"].run("bash", "-c", f"cd /mnt && aiprod {words}")

    def losing_a_host(self, words, *, when):
        """Run a command, during which a worker's host goes away. Another comes only when it has ended."""
        with ThreadPoolExecutor() as threads:
            command = threads.submit(self.aiprod, words)
            until(lambda: when() or command.done(), "the workers are busy", pause=0.05)
            self.network.hosts["two"].kill()
            (self.shared / "hold").unlink(missing_ok=True)
        self.start("two")
        return command.result()


@pytest.fixture(scope="module")
def hosts(tmp_path_factory):
    started = Hosts(Network(tmp_path_factory.mktemp("hosts")), tmp_path_factory.mktemp("shared"))
    (started.shared / "captioner.py").write_text(CAPTIONER)
    try:
        started.start("head", "--head --num-cpus=0 --include-dashboard=false", then="python /mnt/captioner.py")
        started.start("one")
        started.start("two")
        yield started
    finally:
        started.network.close()


@pytest.fixture(scope="module")
def clips(hosts):
    write(hosts.shared / "films/street.mp4", real_frames("bikes")[32:72], caption=None, heard=False)
    write(hosts.shared / "films/rabbit.mp4", real_frames("bigbuckbunny")[:60], caption=None, samples=tone(0.2, 3.75))
    assert json.loads(hosts.aiprod("data split films -o clips --longest 1.25 --workers 2 --json").stdout)["faults"] == {}
    return hosts.shared / "clips"


def contents(folder, pattern):
    return {file.name: file.read_bytes() for file in folder.glob(pattern)}


def test_workers_make_the_clips_that_one_machine_makes(hosts, clips):
    hosts.aiprod("data split films -o alone --longest 1.25")
    assert len(contents(clips, "*.mp4")) == 5
    assert contents(clips, "*.mp4") == contents(hosts.shared / "alone", "*.mp4")


def test_workers_caption_and_encode_all_clips_though_a_host_is_lost(hosts, clips):
    own = shutil.copytree(clips, hosts.shared / "described")
    (hosts.shared / "hold").touch()
    command = "data caption described --url http://head:8080/v1 --model stand-in --workers 2"
    hosts.losing_a_host(command, when=lambda: len(list(hosts.shared.glob("asked-by-*"))) == 2)
    assert (hosts.shared / "asked-by-two").exists()
    assert contents(own, "*.txt") == {f"{clip.stem}.txt": b"A scene, seen by one.\n" for clip in own.glob("*.mp4")}

    latents = hosts.shared / "cache/aiprod/training/latents"
    hosts.aiprod("data cache described --workers 2")
    together = contents(latents, "*")
    shutil.rmtree(latents)
    hosts.aiprod("data cache described")
    assert len(together) == 5 and together == contents(latents, "*")


def test_workers_train_every_part_as_one_does_also_when_a_host_is_lost(hosts, clips):
    (hosts.shared / "t5").mkdir()
    write_mt5(hosts.shared / "t5")
    command = f"train clips --caption film {' '.join(SETTINGS)}"
    hosts.aiprod(f"{command} --output one")
    hosts.aiprod(f"{command} --output two --workers 2")
    lost = hosts.losing_a_host(f"{command} --output lost --workers 2", when=(hosts.shared / "runs/lost/simple/checkpoint.pt").exists)
    assert re.search(r"a worker was lost.*simple clips resumes from step.*is ready", lost.stderr, re.DOTALL)

    def held_out(run, part):
        return json.loads((hosts.shared / "runs" / run / part / "result.json").read_text())["held_out"]

    for part in REQUIRED:
        alone = pytest.approx(held_out("one", part), rel=1e-3)  # gradients are added in another order
        assert held_out("two", part) == alone == held_out("lost", part), part
