"""Plugins on real Ray Serve, started as `aiprod serve` starts it."""

import os
import signal
import time
from tempfile import NamedTemporaryFile

import httpx2
import pytest
import yaml

from aiprod.capacity.serve_config import with_models
from aiprod.cli.serving.local_server import free_port, running_server
from aiprod.local.model_names import resolve_args
from aiprod_components.architectures import make_family
from aiprod_components.media.decode import decode_video
from aiprod_components.stages import stages_of
from testbed.models.tiny_diffusers import write_model
from tests.support.graph import CONFIG, deployment_of
from tests.support.loopback import LOOPBACK
from tests.support.plugins import plugin_site
from tests.support.whole_server import SHORT

pytestmark = pytest.mark.cluster

UNRULY = """
import os, time
from typing import Literal
class Options(BaseModel):
    marks: str
class Fields(BaseModel):
    act: Literal["", "wait", "raise", "hang"] = ""
class Unruly(Bare):
    def run(self, frames, call):
        marks = Path(self.options.marks)
        if call.fields.act == "raise":
            raise KeyError("a key of the plugin")
        if call.fields.act == "hang":
            time.sleep(3600)
        (marks / f"{call.seed}.{os.getpid()}").touch()
        try:
            while not (marks / f"go{call.seed}").exists():
                call.advance(0, 1)
                time.sleep(0.1)
        finally:
            (marks / f"left{call.seed}").touch()
        yield from frames
def counted(conditional, unconditional, *, scale, sigma):
    with (Path(__file__).parents[1] / "marks/sampler steps").open("a") as steps:
        steps.write(".")
    return conditional
stage = Stage("unruly", Unruly, takes="frames", when=lambda fields: fields.act)
plugin = Plugin(options=Options, fields=Fields, stages=[stage], guiders={"counted": counted})
"""


class Served:
    def __init__(self, http, marks, log):
        self.http, self.marks, self.log = http, marks, log

    def ask(self, body):
        answer = self.http.post("/v1/videos", json=body)
        assert answer.is_success, answer.text
        return answer.json()["id"]

    def ended(self, video_id):
        deadline = time.monotonic() + 500
        while (video := self.http.get(f"/v1/videos/{video_id}", params={"wait": 30}).json())["status"] in ("queued", "in_progress"):
            assert time.monotonic() < deadline, video
        return video

    def frames(self, video):
        assert video["status"] == "completed", video
        return decode_video(self.http.get(f"/v1/videos/{video['id']}/content").content)

    def mark(self, pattern):
        deadline = time.monotonic() + 300
        while not (found := list(self.marks.glob(pattern))):
            assert time.monotonic() < deadline
            time.sleep(0.1)
        return found[0]


@pytest.fixture(scope="module")
def served(tmp_path_factory):
    """The miniature in one process, and a tiny Wan in another. The stages `enlarger` and `unruly` have their own pools."""
    folder = tmp_path_factory.mktemp("served")
    (marks := folder / "marks").mkdir()
    with plugin_site(folder / "site") as site, NamedTemporaryFile(dir=folder, suffix=".log", delete=False) as log:
        site.add_example()
        site.add("acme", UNRULY)
        miniature = resolve_args("miniature", None, {"plugins": {"example": None, "acme": {"marks": str(marks)}}})
        wan = resolve_args("wan", str(write_model("wan-2.1", folder / "wan")), {"plugins": ["example"]})
        (folder / "config.yaml").write_text(yaml.safe_dump(config_of(miniature, wan)), encoding="utf-8")
        with (
            running_server(folder / "config.yaml", port=free_port(), log=log, data=folder / "data") as server,
            httpx2.Client(base_url=server.url, timeout=120, **LOOPBACK) as http,
        ):
            yield Served(http, marks, folder / log.name)


def config_of(miniature, wan):
    def application(name, builder, args, deployments):
        small = [{"ray_actor_options": {"num_cpus": 0.05}, **each} for each in deployments]
        return {"name": name, "route_prefix": None, "import_path": f"deployments.graph:{builder}", "args": args, "deployments": small}

    watched = {"user_config": {"hung_seconds": 3}, "health_check_period_s": 1, "graceful_shutdown_timeout_s": 1}
    own = [{"name": "enlarger"}, {"name": "unruly", **watched}]
    shared = [stage for stage in stages_of(make_family(**miniature)) if stage not in ("enlarger", "unruly")]
    applications = [
        application("miniature", "family", {**miniature, "shared_stages": shared}, own),
        application("most", "shared", {"families": [miniature], "stages": shared}, [{"name": "stages"}]),
        application("other", "shared", {"families": [wan]}, [{"name": "stages"}]),
    ]
    config = with_models(yaml.safe_load(CONFIG.read_text(encoding="utf-8")), applications, [miniature, wan], slots=2)
    deployment_of(config, "dispatcher")["user_config"]["max_attempts"] = 2
    return config


def test_a_stage_runs_in_its_own_pool_beside_those_of_a_shared_process(served):
    video = served.ended(served.ask(SHORT | {"enlarge": 2, "title": "a title", "sampler": "midpoint", "guider": "fading"}))
    assert served.frames(video).shape == (5, 64, 64, 3)
    replicas = {receipt["stage"]: receipt["replica"] for receipt in video["stages"]}
    assert replicas["enlarger"] != replicas["titler"] == replicas["denoiser"]


def test_a_pipeline_crosses_two_models_in_one_job(served):
    video = served.ended(served.ask({"model": "miniature/wan_then_detail", "prompt": "a red ball", "num_frames": 9, "size": "64x64"}))
    assert served.frames(video).shape == (9, 64, 64, 3)
    assert len({receipt["replica"] for receipt in video["stages"] if receipt["stage"] == "denoiser"}) == 2


def test_stages_and_schedulers_work_with_a_model_of_diffusers(served):
    body = {"model": "wan", "prompt": "a fox", "size": "64x64", "num_frames": 5, "num_inference_steps": 3, "seed": 1}
    plain, enlarged, softened, scheduled = (
        served.frames(served.ended(served.ask(body | more))) for more in ({}, {"enlarge": 2}, {"soften": 1.0}, {"scheduler": "quadratic"})
    )
    assert enlarged.shape == (5, 128, 128, 3)
    assert not softened.equal(plain)
    assert not scheduled.equal(plain)


def test_killing_a_plugins_replica_loses_nothing_and_repeats_no_denoising(served):
    body = SHORT | {"seed": 21, "guider": "counted"}
    job = served.ask(body | {"act": "wait"})
    os.kill(int(served.mark("21.*").suffix[1:]), signal.SIGKILL)
    (served.marks / "go21").touch()
    frames = served.frames(served.ended(job))
    assert len(list(served.marks.glob("21.*"))) == 2  # two replicas have run the stage
    assert len((served.marks / "sampler steps").read_text()) == body["num_inference_steps"]
    assert frames.equal(served.frames(served.ended(served.ask(body))))


def test_cancelling_a_job_stops_its_stage(served):
    job = served.ask(SHORT | {"act": "wait", "seed": 22})
    served.mark("22.*")
    served.http.post(f"/v1/videos/{job}/cancel").raise_for_status()
    assert served.mark("left22").exists()


def test_a_stage_that_raises_is_named_and_its_traceback_is_logged(served):
    error = served.ended(served.ask(SHORT | {"act": "raise"}))["error"]
    assert error["code"] == "plugin_failed"
    assert error["message"].startswith("stage unruly of plugin acme failed with KeyError")
    deadline = time.monotonic() + 60
    while "a key of the plugin" not in served.log.read_text():
        assert time.monotonic() < deadline
        time.sleep(0.5)


def test_a_stage_that_hangs_fails_its_own_job_by_its_name(served):
    hung = served.ask(SHORT | {"act": "hang"})
    assert served.ended(served.ask(SHORT | {"enlarge": 2}))["status"] == "completed"
    assert "unruly" in served.ended(hung)["error"]["message"]


def test_a_film_of_two_models_outlives_a_killed_replica_and_keeps_its_finished_shot(served):
    wan = {"model": "wan", "prompt": "a fox", "size": "64x64", "num_frames": 5, "num_inference_steps": 2}
    first = SHORT | {"enlarge": 2, "seed": 71, "guider": "counted"}
    video_id = served.ask(
        {"seed": 1, "shots": [first, SHORT | {"seed": 72, "act": "wait", "continues": True}, wan | {"fade_seconds": 0.125}]}
    )
    waiting = served.mark("72.*")
    steps = (served.marks / "sampler steps").read_text()
    os.kill(int(waiting.suffix[1:]), signal.SIGKILL)
    (served.marks / "go72").touch()
    assert served.frames(served.ended(video_id)).shape == (12, 64, 64, 3)
    assert (served.marks / "sampler steps").read_text() == steps
