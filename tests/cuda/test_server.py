"""`aiprod serve` runs on a machine with null GPUs: real Ray and Serve, and Wan 2.2 5B and MiniMax-H3 at true size."""

import sys
from contextlib import contextmanager
from pathlib import Path

import psutil
import pytest

from aiprod.capacity.gpus import GPUKind
from aiprod.capacity.pools import pools_of
from aiprod.capacity.slo import parse_slo
from aiprod.cli.serving.generated_config import make_config
from aiprod.cli.serving.local_server import free_port
from aiprod.cli.sizing.layouts import find_costs
from aiprod_client import Client, VideoSettings
from testbed.instruments.stage_costs import recorded
from testbed.null_gpu.ledger import read_ledger
from testbed.null_gpu.machine import MODELS, environment_for
from testbed.null_gpu.models import true_model
from testbed.servers.programs import running_program

pytestmark = [pytest.mark.timeout(1800), pytest.mark.cluster]

AIPROD = Path(sys.executable).with_name("aiprod")


def kind_of(gpu):
    return GPUKind(MODELS[gpu].name, (MODELS[gpu].mebibytes << 20) / 1e9)


@contextmanager
def serving(*words, card, count, folder):
    """Give a client of `aiprod serve` with these words. The cards' ledger is in the folder."""
    variables = environment_for(card, ledger=folder / "ledger", count=count) | {"AIPROD_DATA": str(folder / "data")}
    port = free_port()
    command = [AIPROD, "serve", *words, "--port", port]
    with running_program(command, port=port, ready="/readyz", cwd=folder, log=folder / "log", variables=variables) as (url, pid):
        try:
            with Client(url) as client:
                yield client
        finally:
            server = psutil.Process(pid)
            server.terminate()
            psutil.wait_procs(server.children(recursive=True), timeout=120)


def test_pools_take_the_gpus_that_they_name_and_do_not_run_out_of_memory(true_models, tmp_path):
    with serving(true_model("wan2.2-5b", true_models), "--pools", card="4090", count=3, folder=tmp_path) as client:
        created = [client.create(f"a red ball {number}", VideoSettings(num_inference_steps=3)) for number in range(3)]
        assert [client.wait(video.id).status for video in created] == ["completed"] * 3
        counts = read_ledger(tmp_path / "ledger")
        replicas = [(psutil.Process(each), gpus) for each, gpus in counts.cards.items() if psutil.pid_exists(each)]
        named = [(process.environ()["AIPROD_CARDS"].split(","), gpus) for process, gpus in replicas]
        assert all(len(gpus) == 1 and str(gpus[0]) in allowed for allowed, gpus in named)
        assert {gpus[0] for _, gpus in named} == {0, 1, 2}
        assert (counts.out_of_memory, counts.fallbacks) == (0, 0)


@pytest.mark.parametrize("pools", [False, True], ids=["whole", "pools"])
@pytest.mark.parametrize("count", [2, 8])
def test_the_default_job_of_h3_completes_in_the_planners_layout(count, pools, true_models, tmp_path):
    """The layout is that for a machine with enough main memory, which weights without numbers do not need."""
    (model,) = (costs := recorded("minimax-h3")).models
    args = {"name": "minimax-h3", "weights": str(true_model("minimax-h3", true_models))}
    costs = costs.model_copy(update={"models": (model.model_copy(update={"args": args}),)})
    made = make_config(costs, [kind_of("H100")] * count, pools=pools)
    made.write(tmp_path / "layout.yaml")
    sys.stdout.write(f"{made.summary}\n")
    with serving("--config", tmp_path / "layout.yaml", card="H100", count=count, folder=tmp_path) as client:
        video = client.wait(client.create("a fox runs over crunching snow").id)
        assert (video.status, video.size, video.num_frames) == ("completed", "1344x768", 124)
        counts = read_ledger(tmp_path / "ledger")
    sys.stdout.write(f"{counts}\n")
    assert all(counts.peaks[:count]) and (counts.out_of_memory, counts.fallbacks, counts.bad_grids) == (0, 0, 0)


# The model, its request, the cards, a goal that takes all of them, and the ranks of each deployment with several.
GOALS = {
    "h3-beside-its-encoder": ("minimax-h3", {}, "H100", 8, "p50=60s", [7]),
    "h3-offloaded": ("minimax-h3", {"num_inference_steps": 8}, "4090", 4, "p50=110s", [4]),
    "a14b-720p": ("wan2.2-t2v", {"size": "1280x720"}, "H100", 4, "p50=290s", [4]),
    "ltx-1080p": ("ltx2.3-distilled", {"size": "1920x1088"}, "H100", 2, "p50=19s", [2]),
}


@pytest.mark.parametrize("case", GOALS)
def test_a_shared_group_that_is_planned_for_a_goal_has_room_on_every_rank(case, true_models, tmp_path):
    """A stand-in takes the memory of NCCL's buffers. As above, the layout is that for enough main memory."""
    model, request, gpu, count, goal, ranks = GOALS[case]
    args = {"name": "ltx2" if model.startswith("ltx") else model, "weights": str(true_model(model, true_models))}
    gpus = [kind_of(gpu)] * count
    costs = find_costs([args], pools_of(gpus), request=request, with_ranks=True)
    made = make_config(costs, gpus, goal=parse_slo(goal))
    sys.stdout.write(f"{made.summary}\n")
    assert [each.ranks_per_replica for each in made.choice.layout.deployments if each.is_shared] == ranks
    made.write(tmp_path / "layout.yaml")
    fewer = {} if model.endswith("distilled") else {"num_inference_steps": 3}  # further steps need the same memory
    with serving("--config", tmp_path / "layout.yaml", card=gpu, count=count, folder=tmp_path) as client:
        video = client.wait(client.create("a fox runs over crunching snow", VideoSettings(**request | fewer)).id)
        assert video.status == "completed"
        counts = read_ledger(tmp_path / "ledger")
    sys.stdout.write(f"{counts}\n")
    assert all(counts.peaks[:count]) and (counts.out_of_memory, counts.fallbacks, counts.bad_grids) == (0, 0, 0)
