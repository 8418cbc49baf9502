"""Run `aiprod serve` and the bare server on the same stores, with clients for both."""

import json
import os
import sys
from collections.abc import Iterator
from contextlib import ExitStack, closing, contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import grpc
import httpx2
import yaml

from aiprod import VideoSettings
from aiprod.cli.serving.local_server import LOOPBACK, Server, free_port, running_server
from aiprod.local.model_names import DEFAULT_FAMILY
from aiprod_client import Client
from aiprod_client.grpc_client import GrpcClient
from benchmarks.measuring import ROOT
from benchmarks.width.bare_queries import Record
from benchmarks.width.bare_server import SERVICE
from benchmarks.width.meter import Meter
from deployments.config.defaults import SHARED, SHARED_BUILDER
from deployments.config.settings import ApiArgs
from deployments.storage.stores import Storage, open_storage
from testbed.servers.postgres import find_programs, running_postgres
from testbed.servers.programs import running_program

SQLITE = "sqlite"  # with files on the disk
POSTGRESQL = "postgresql"  # with files in a bucket, as in a cluster
PLUGINS = ["interpolation"]
PROMPT = "a big red ball moves right on a navy background"
BUCKET = "videos"
BUCKET_ACCESS = {"AWS_ACCESS_KEY_ID": "width", "AWS_SECRET_ACCESS_KEY": "width", "AWS_REGION": "us-east-1", "AWS_ALLOW_HTTP": "true"}
# No limit is met, and webhooks may go to the bare server. Downloads go through the API, since a link to the bucket would cost nothing.
API_ARGS = {"rate": "1000000/minute", "links": False, "outgoing": {"enabled": True, "allow_networks": [f"{LOOPBACK}/32"]}}


@dataclass
class Site:
    """Both servers with their clients. `video` is the id of a completed video, and `copies` counts the copies of its job."""

    folder: Path
    stack: ExitStack  # is closed before the servers stop
    server: Server
    storage: Storage
    http: httpx2.Client
    client: Client
    grpc: GrpcClient
    bare_http: httpx2.Client
    bare_grpc: grpc.Channel
    our_meter: Meter
    bare_meter: Meter
    video: str
    copies: int = 0

    def get(self, path: str) -> Record:
        return self.http.get(path).raise_for_status().json()

    def ask_bare(self, name: str, argument: str = "") -> Record:
        return self.bare_http.get(f"/ask/{name}", params={"argument": argument}).raise_for_status().json()

    def ask_bare_by_grpc(self, name: str, argument: str = "") -> Record:
        return json.loads(self.bare_grpc.unary_unary(f"/{SERVICE}/Ask")(json.dumps([name, argument]).encode()))


@contextmanager
def running_site(stores: str, folder: Path) -> Iterator[Site]:
    """Start everything on SQLITE or POSTGRESQL."""
    with ExitStack() as stack:
        api_args: dict[str, Any] = {**API_ARGS, "data": str(folder / "data")}
        bare_files = str(folder)
        uncounted = set[int]()
        if stores == POSTGRESQL:
            if (programs := find_programs()) is None:
                sys.exit("PostgreSQL is not installed; install it, as by: apt-get install postgresql")
            postgres = stack.enter_context(running_postgres(programs, fsync="on", synchronous_commit="on"))
            uncounted.add(stack.enter_context(_running_bucket(folder)))
            api_args |= {"database": postgres.url(), "artifacts": f"s3://{BUCKET}/ours"}
            bare_files = f"s3://{BUCKET}/bare"
        config = folder / "serve_config.yaml"
        config.write_text(yaml.safe_dump(_config()), encoding="utf-8")
        log = stack.enter_context((folder / "server.log").open("wb"))
        server = stack.enter_context(running_server(config, port=free_port(), log=log, api_args=api_args))
        args = ApiArgs.model_validate({"families": [{"name": DEFAULT_FAMILY}], **api_args})
        storage = open_storage(args)
        stack.enter_context(closing(storage.database))

        port, grpc_port = free_port(), free_port()
        command = [sys.executable, "-m", "benchmarks.width.bare_server", port, grpc_port, args.database_url, bare_files]
        bare_url, bare_pid = stack.enter_context(running_program(command, port=port, ready="/nothing", cwd=ROOT, log=folder / "bare.log"))
        client = stack.enter_context(Client(server.url))
        video = client.generate(PROMPT, VideoSettings(pipeline="distilled", size="64x64", num_frames=5)).id
        assert video is not None and server.grpc is not None
        yield Site(
            folder,
            stack,
            server,
            storage,
            http=stack.enter_context(httpx2.Client(base_url=server.url, trust_env=False, timeout=300)),
            client=client,
            grpc=stack.enter_context(GrpcClient(server.grpc)),
            bare_http=stack.enter_context(httpx2.Client(base_url=bare_url, trust_env=False, timeout=300)),
            bare_grpc=stack.enter_context(grpc.insecure_channel(f"{LOOPBACK}:{grpc_port}", [("grpc.enable_http_proxy", 0)])),
            our_meter=Meter({*uncounted, bare_pid}).calibrated(),
            bare_meter=Meter({*uncounted, server.process.pid}),
            video=video,
        )


def _config() -> dict[str, Any]:
    """Return serve_config.yaml with PLUGINS, and with all stages in one thread of one process."""
    config = yaml.safe_load((ROOT / "serve_config.yaml").read_text(encoding="utf-8"))
    family, api = config["applications"]
    api["args"] = args = {"families": [{"name": DEFAULT_FAMILY, "plugins": PLUGINS}]}
    family |= {"import_path": SHARED_BUILDER, "args": args, "deployments": [{"name": SHARED, "user_config": {"threads": 1}}]}
    return config


@contextmanager
def _running_bucket(folder: Path) -> Iterator[int]:
    """Run moto's S3 server with one bucket, name it in the environment, and give its process id."""
    port = free_port()
    command = [sys.executable, "-m", "moto.server", "--host", LOOPBACK, "--port", port]
    with running_program(command, port=port, ready="/moto-api/", cwd=folder, log=folder / "bucket.log") as (url, pid):
        httpx2.put(f"{url}/{BUCKET}", trust_env=False, timeout=60).raise_for_status()
        os.environ.update(BUCKET_ACCESS | {"AWS_ENDPOINT_URL": url, "AWS_ENDPOINT_URL_S3": url})
        yield pid
