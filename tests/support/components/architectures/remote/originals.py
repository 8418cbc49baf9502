"""Start SGLang's and FastVideo's own servers on a tiny Wan with random weights, on a CPU."""

import json
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from aiprod.cli.serving.local_server import LOOPBACK, free_port
from testbed.models.wide_wans import NAME
from testbed.servers import programs

PLAIN = {"TORCHDYNAMO_DISABLE": "1", "OMP_NUM_THREADS": "1"}  # compiling would take longer than all videos
BUCKET = "videos"


def write_wan(folder: Path) -> Path:
    """Both servers choose their pipeline by the folder's name."""
    from tests.support.tiny_models import write_model  # its imports take seconds

    model = write_model("wan-2.1", folder / NAME)
    # FastVideo's scheduler refuses the settings that diffusers has added since Wan was published; all are null.
    schedule = json.loads((file := model / "scheduler/scheduler_config.json").read_text(encoding="utf-8"))
    file.write_text(json.dumps({name: value for name, value in schedule.items() if value is not None}), encoding="utf-8")
    return model


@contextmanager
def sglang(program: str, model: Path, scratch: Path, *, s3: str) -> Iterator[str]:
    """Give the server's URL. It moves its videos into BUCKET at `s3` while there is such a bucket, and else keeps them."""
    storage = {"ENDPOINT_URL": s3, "BUCKET_NAME": BUCKET, "REGION_NAME": "us-east-1", "ACCESS_KEY_ID": "test", "SECRET_ACCESS_KEY": "test"}
    variables = {f"SGLANG_S3_{name}": value for name, value in storage.items()}
    variables |= {"SGLANG_CLOUD_STORAGE_TYPE": "s3", "AWS_EC2_METADATA_DISABLED": "true", **PLAIN}
    with programs.sglang(model, scratch, program=Path(program), variables=variables) as running:
        yield running.url


@contextmanager
def fastvideo(python: str, model: Path, scratch: Path) -> Iterator[str]:
    """Give the server's URL."""
    port, config = free_port(), scratch / "serve.json"
    offload = dict.fromkeys(("dit", "dit_layerwise", "text_encoder", "image_encoder", "vae", "pin_cpu_memory"), False)
    generator = {"model_path": str(model), "engine": {"offload": offload}}
    config.write_text(json.dumps({"generator": generator, "server": {"host": LOOPBACK, "port": port}}), encoding="utf-8")
    command = [python, Path(__file__).with_name("fastvideo_on_cpu.py"), "serve", "--config", config]
    with programs.running_program(command, port=port, ready="/health", cwd=scratch, log=scratch / "log", variables=PLAIN) as (url, _):
        yield url


@contextmanager
def h3_checks(engine: str, program: str, scratch: Path) -> Iterator[str]:
    """Give the URL of an engine's routes and checks for MiniMax-H3. `program` is any in that engine's environment."""
    port = free_port()
    command = [Path(program).with_name("python"), Path(__file__).with_name("h3_checks.py"), engine, port]
    variables = {"VLLM_OMNI_SERVER_STORAGE__PATH": str(scratch / "videos"), "VLLM_NO_USAGE_STATS": "1", **PLAIN}
    with programs.running_program(command, port=port, ready="/health", cwd=scratch, log=scratch / "log", variables=variables) as (url, _):
        yield url
