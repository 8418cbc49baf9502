"""Each process imports only what it needs. torch alone costs three seconds of start-up and 150 MB."""

import json
import subprocess
import sys
from graphlib import TopologicalSorter
from pathlib import Path

import grimp

from tests.support.bodies import image_url, picture

PLANNING = (
    *("errors", "values", "calls", "plan", "stages", "pipelines.request.storage", "media.uploads", "media.output.thumbnails"),
    *("architectures", "families.stage_weights"),
)
SERVING = ("deployments.api.ingress", "deployments.dispatcher.dispatcher", "deployments.family_root", "deployments.graph")
SCRIPT = """
import importlib, json, sys
from pathlib import Path

planning, serving, folder, body = sys.argv[1:]
for name in planning.split():
    importlib.import_module(f"aiprod_components.{name}")
    assert "torch" not in sys.modules, name
family = sys.modules["aiprod_components.architectures"].make_family("miniature")
assert family.loras and family.fingerprint
assert "torch" not in sys.modules, "a family is described"
for name in serving.split():
    importlib.import_module(name)
    assert "torch" not in sys.modules, name
graph = sys.modules["deployments.graph"]
graph.family(graph.FamilyArgs(name="miniature"))
graph.shared(graph.SharedArgs(families=[graph.FamilyArgs(name="miniature")]))
assert "torch" not in sys.modules, "the applications are built"

from testbed.servers.api import make_api

api = make_api(Path(folder))
with api.client() as client:
    video = client.post("/v1/videos", json=json.loads(body)).json()
    api.finish(api.claim())
    assert client.post(f"/v1/videos/{video['id']}/remix", json={"prompt": "a blue ball"}).status_code == 200
assert "torch" not in sys.modules, "the API takes uploads and plans them"
"""
REPLICA = """
import sys
import deployments.replica.replica
import torch
from aiprod_components.architectures import make_family
from aiprod_components.calls import EncodePrompt
from aiprod_components.local import LocalStages, NoProgress
from aiprod_components.warm_up import warm_up

family, cpu = make_family("miniature"), torch.device("cpu")
stages = LocalStages(family, device=cpu)
for name in ("text_encoder", "denoiser", "upsampler", "refiner", "audio_decoder", "vae_decoder"):
    warm_up(family, name, stages[name], device=cpu)
stages["text_encoder"].run(EncodePrompt("a red ball", None), NoProgress())
print(*set(sys.argv[1:]) & sys.modules.keys())
"""
DATA_CHECK = """
import sys
from aiprod.cli.main import app

assert not app(["data", "check", sys.argv[1]], standalone_mode=False)
print("loaded:", *{"torch", "sqlalchemy"} & sys.modules.keys())
"""
NOT_IN_REPLICAS = ("transformers", "diffusers", "torch._dynamo", "sympy", "scipy", "triton", "sqlalchemy", "aiprod_components.pipelines")


def test_the_miniatures_replicas_start_without_what_only_other_processes_need() -> None:
    ran = subprocess.run([sys.executable, "-c", REPLICA, *NOT_IN_REPLICAS], check=True, stdout=subprocess.PIPE, text=True)
    assert ran.stdout.split() == []


def test_checking_a_dataset_loads_neither_torch_nor_the_job_database(tmp_path: Path) -> None:
    (clips := tmp_path / "clips").mkdir()
    (clips / "ball.png").write_bytes(picture(width=128, height=128))
    (clips / "ball.txt").write_text("a red ball")
    ran = subprocess.run([sys.executable, "-c", DATA_CHECK, str(clips)], check=True, stdout=subprocess.PIPE, text=True)
    assert ran.stdout.splitlines()[-1] == "loaded:"


def test_only_stages_load_torch(tmp_path: Path) -> None:
    """Each module is imported after those that it needs."""
    body = json.dumps({"prompt": "a red ball", "input_reference": image_url(picture())})
    subprocess.run([sys.executable, "-c", SCRIPT, " ".join(PLANNING), " ".join(SERVING), str(tmp_path), body], check=True)


def test_no_modules_import_each_other_in_a_circle() -> None:
    """Imports inside functions count too."""
    packages = ("aiprod", "aiprod_client", "deployments", "aiprod_components")
    graph = grimp.build_graph(*packages, cache_dir=None)
    assert (
        len(list(TopologicalSorter({name: graph.find_modules_directly_imported_by(name) for name in graph.modules}).static_order())) > 400
    )
