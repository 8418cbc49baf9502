"""Others' clients, unmodified, against a Serve cluster with tiny Wan 2.2 models.

docs/moving.md says how to install them.
"""

import io
import json
import os
import shutil
import subprocess
import time
from pathlib import Path

import av
import httpx2
import openai
import pytest
import yaml
from PIL import Image

from aiprod.cli.serving.local_server import free_port
from aiprod_components.architectures import ARCHITECTURES
from deployments.config.defaults import SHARED_BUILDER
from testbed.servers.programs import running_program
from tests.support.deployments.api.asking import data_url
from tests.support.docs.pages import blocks
from tests.support.graph import TIMEOUT, graph_config, running_graph
from tests.support.loopback import LOOPBACK
from tests.support.nobody import NOBODY
from tests.support.tiny_models import write_model

pytestmark = [pytest.mark.cluster, pytest.mark.timeout(3 * TIMEOUT)]

HERE = Path(__file__).parent
TINY = {"wan2.2-t2v": "wan-2.2-a14b", "wan2.2-i2v": "wan-2.2-a14b-i2v"}
T2V = "Wan-AI/Wan2.2-T2V-A14B-Diffusers"
I2V = "Wan-AI/Wan2.2-I2V-A14B-Diffusers"
LITELLM_DOWNLOADS = (
    "MODEL_COST_MAP",
    "ANTHROPIC_BETA_HEADERS",
    "AUTOROUTER_PRESETS",
    "BLOG_POSTS",
    "POLICY_TEMPLATES",
)
OFFLINE = {
    "HF_HUB_OFFLINE": "1",
    "REDOCLY_TELEMETRY": "off",
    "LITELLM_TELEMETRY_DISABLED": "true",
    **{f"LITELLM_LOCAL_{name}": "True" for name in LITELLM_DOWNLOADS},
}
GATEWAY_KEY = "sk-only-for-this-test"
SGLANG = os.environ.get("AIPROD_TEST_SGLANG", "")
CLIENTS = os.environ.get("AIPROD_TEST_CLIENTS", "")
needs_sglang = pytest.mark.skipif(not SGLANG, reason="name the program in $AIPROD_TEST_SGLANG")
needs_clients = pytest.mark.skipif(not CLIENTS, reason="name their folder in $AIPROD_TEST_CLIENTS")


@pytest.fixture(scope="module")
def url(tmp_path_factory):
    """Serve both models in one shared process, with the API's default limits."""
    folder = tmp_path_factory.mktemp("models")
    families = [{"name": name, "weights": str(write_model(tiny, folder / tiny)), "precision": "float32"} for name, tiny in TINY.items()]
    config = graph_config()
    stages, api = config["applications"]
    stages["name"] = "card"
    stages["import_path"] = SHARED_BUILDER
    stages["args"] = {"families": families}
    stages["deployments"] = [{"name": "stages", "ray_actor_options": {"num_cpus": 0.1}}]
    api["args"] = {"families": families}
    with running_graph(config, modules=ARCHITECTURES["diffusers"].preloads) as graph:
        yield graph.url


@pytest.fixture
def http(url):
    with httpx2.Client(base_url=url, timeout=TIMEOUT, **LOOPBACK) as client:
        yield client


@pytest.fixture
def picture(tmp_path):
    path = tmp_path / "picture.png"
    Image.new("RGB", (832, 480), "teal").save(path)
    return path


@pytest.fixture
def node_project(tmp_path):
    (tmp_path / "node_modules").symlink_to(Path(CLIENTS, "node_modules"))
    for script in HERE.glob("*.m[jt]s"):
        shutil.copy(script, tmp_path)
    return tmp_path


def run(*words, cwd):
    done = subprocess.run(
        list(map(str, words)),
        cwd=cwd,
        env=os.environ | OFFLINE,
        capture_output=True,
        text=True,
        timeout=TIMEOUT,
        check=False,
    )
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout


def describe_file(data):
    """Return the size and the number of frames of an mp4."""
    with av.open(io.BytesIO(data)) as file:
        frames = list(file.decode(video=0))
    return f"{frames[0].width}x{frames[0].height}", len(frames)


@needs_sglang
@pytest.mark.parametrize(
    ("task", "model", "count"),
    [("text-to-video", T2V, 64), ("image-to-video", I2V, 64), ("text-to-image", T2V, 4)],
)
def test_sglangs_benchmark_completes_and_counts_all(task, model, count, url, http, picture, tmp_path):
    dataset = ("vbench", "--dataset-path", picture.parent) if model == I2V else ("random",)
    began = int(time.time())
    run(
        *(Path(SGLANG).with_name("python"), "-m", "sglang.multimodal_gen.benchmarks.bench_serving"),
        *("--base-url", url, "--model", model, "--task", task, "--dataset", *dataset),
        *("--num-prompts", count, "--max-concurrency", count, "--output-file", "figures.json"),
        *("--width", 64, "--height", 64, "--num-frames", 5, "--extra-body", '{"num_inference_steps": 2}'),
        cwd=tmp_path,
    )
    figures = json.loads((tmp_path / "figures.json").read_text())
    assert (figures["completed_requests"], figures["failed_requests"]) == (count, 0)
    assert figures["completed_outputs"] == count
    assert figures["output_throughput_ops"] == pytest.approx(count / figures["duration"])
    videos = http.get("/v1/videos", params={"limit": count}).json()["data"]
    assert [video["status"] for video in videos if video["created_at"] >= began] == ["completed"] * count


# The settings of docs/serving/videos_api.md and examples/online_serving in vLLM-Omni's repository.
LARGE = {"width": 1280, "height": 720, "num_frames": 80, "fps": 16}
UNGUIDED = {
    "fps": 16,
    "guidance_scale": 1.0,
    "guidance_scale_2": 1.0,
    "boundary_ratio": 0.875,
    "seed": 42,
    "extra_params": '{"sample_solver":"euler"}',
}
NEGATIVE = {"negative_prompt": "low quality, blurry, static"}
TUNED = {**UNGUIDED, **NEGATIVE, "num_frames": 33, "num_inference_steps": 40, "flow_shift": 12.0}
LIGHTNING = {**UNGUIDED, "width": 832, "height": 480, "num_frames": 81, "num_inference_steps": 4}
# The route, the field of the picture, the other fields, and the size and frames that they ask for.
DOCUMENTED = {
    "quick start": ("videos", None, {**LARGE, "num_inference_steps": 40}, ("1280x720", 81)),
    "from a picture": ("videos", "input_reference", LARGE, ("1280x720", 81)),
    "required fields": ("videos", "input_reference", NEGATIVE, ("832x480", 81)),
    "a picture in JSON": ("videos", "image_reference", {}, ("832x480", 81)),
    "sync": ("videos/sync", "input_reference", {**TUNED, "size": "832x480"}, ("832x480", 33)),
    "lightning": ("videos/sync", "input_reference", LIGHTNING, ("832x480", 81)),
}


@pytest.mark.parametrize("case", DOCUMENTED)
def test_vllm_omnis_requests_are_accepted_as_written_and_made_small(case, http, picture):
    """At their own sizes, even a tiny model's attention is too much for a CPU."""
    route, image_field, fields, (size, frames) = DOCUMENTED[case]
    form = {name: (None, str(value)) for name, value in {"prompt": "a bear", **fields}.items()}
    images = {
        "input_reference": (picture.name, picture.read_bytes()),
        "image_reference": (None, json.dumps({"image_url": data_url(picture.read_bytes())})),
    }
    if image_field:
        form |= {"model": (None, I2V), image_field: images[image_field]}
    plan = http.post("/v1/plans", files=form).raise_for_status().json()
    assert (plan["size"], plan["num_frames"]) == (size, frames)

    small = {name: value for name, value in form.items() if name not in ("width", "height")}
    answer = http.post(f"/v1/{route}", files=small | {"size": (None, "64x32")}).raise_for_status()
    if route == "videos":
        path = f"/v1/videos/{answer.json()['id']}"
        video = http.get(path, params={"wait": 300}).json()
        assert video["inference_time_s"] > video["stage_durations"]["denoiser"] > 0
        answer = http.get(f"{path}/content")
        assert http.delete(path).json()["deleted"]
    else:
        assert float(answer.headers["x-inference-time-s"]) > 0
    assert describe_file(answer.content) == ("64x32", frames)


@pytest.fixture
def litellm(url, tmp_path):
    """Give OpenAI's client for LiteLLM's proxy, which has the manual's config and a price."""
    (block,) = (block for block in blocks("text") if block.page == "moving" and "model_list" in block.code)
    config = yaml.safe_load(block.code)
    (model,) = config["model_list"]
    model["litellm_params"]["api_base"] = f"{url}/v1"
    model["model_info"] = {"output_cost_per_video_per_second": 0.5}
    as_vllm_omni = {**model["litellm_params"], "model": f"hosted_vllm/{T2V}"}
    config["model_list"].append({"model_name": "omni", "litellm_params": as_vllm_omni})
    (tmp_path / "config.yaml").write_text(yaml.safe_dump(config))
    port = free_port()
    command = [Path(CLIENTS, "bin/litellm"), "--config", "config.yaml"]
    command += ["--host", "127.0.0.1", "--port", port]
    # No call may fall back to OpenAI's own address.
    variables = {**OFFLINE, "OPENAI_API_BASE": NOBODY, "OPENAI_BASE_URL": NOBODY}
    variables |= {"AIPROD_API_KEY": "none", "LITELLM_MASTER_KEY": GATEWAY_KEY}
    proxy = running_program(
        command,
        port=port,
        ready="/health/liveliness",
        cwd=tmp_path,
        log=tmp_path / "log",
        variables=variables,
    )
    with proxy as (address, _), openai.OpenAI(base_url=f"{address}/v1", api_key=GATEWAY_KEY, max_retries=0) as client:
        yield client


@needs_clients
@pytest.mark.filterwarnings("ignore::DeprecationWarning")
def test_litellms_proxy_makes_and_prices_videos_and_passes_refusals_on(litellm):
    small = {"model": "wan", "prompt": "a fox", "size": "64x64"}
    more = {"user": "ada", "num_inference_steps": 2, "extra_params": '{"sample_solver": "euler"}'}
    answer = litellm.videos.with_raw_response.create(**small, seconds="1", extra_body=more)
    assert float(answer.headers["x-litellm-response-cost"]) == pytest.approx(0.5 * 17 / 16)
    video_id = answer.parse().id
    assert litellm.videos.poll(video_id, poll_interval_ms=200).status == "completed"
    assert describe_file(litellm.videos.download_content(video_id).content) == ("64x64", 17)
    assert litellm.videos.remix(video_id, prompt="a wolf").seconds == "1.0625"
    assert len(litellm.images.generate(**small, n=2, extra_body=more).data) == 2
    assert litellm.videos.create(**small | {"model": "omni"}, extra_body=more).seconds == "5.0625"
    with pytest.raises(openai.BadRequestError, match="enable_teacache"):
        litellm.videos.create(**small, extra_body={"enable_teacache": True})


@needs_clients
def test_openais_client_for_node_makes_lists_and_deletes(url, node_project, picture):
    run("node", "openai_client.mjs", url, picture, cwd=node_project)


@needs_clients
def test_a_generated_typescript_client_compiles_and_makes_a_video(url, node_project):
    programs = node_project / "node_modules/.bin"
    options = ("--default-non-nullable", "false", "-o", "schema.ts")
    run(programs / "openapi-typescript", f"{url}/openapi.json", *options, cwd=node_project)
    options = ("--strict", "--module", "nodenext", "--target", "es2022")
    run(programs / "tsc", *options, "generated_client.mts", cwd=node_project)
    seen = json.loads(run("node", "generated_client.mjs", url, cwd=node_project))
    assert seen == {
        "model": "wan2.2-t2v",
        "frames": 81,
        "stage": "text_encoder",
        "video": "completed",
        "queued": 0,
        "server": "ready",
    }
