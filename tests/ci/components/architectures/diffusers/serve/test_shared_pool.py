"""Two Wans with a denoiser each and one pool for their other stages, on the stand-in for Serve."""

import asyncio
import shutil

import pytest
from safetensors.torch import load_file, save_file

from aiprod.capacity.simulation.graph import plan_of
from deployments.config.settings import FamilyArgs, SharedArgs
from deployments.dispatcher.plan_runner import run_plan
from deployments.messages.orders import Order
from deployments.replica.replica import SharedReplica, StageReplica
from deployments.service.parsing.request_reader import RequestReader
from testbed.servers.serve_stand_in import ServeStandIn

POOLED = ["text_encoder", "vae_decoder"]
SMALL = {"size": "32x32", "num_frames": 5, "num_inference_steps": 1}


@pytest.fixture
def cluster():
    cluster = ServeStandIn()
    yield cluster
    cluster.shutdown()


def frames_of(args, cluster):
    """Return the digest of a video that the family's stages make."""
    stages = cluster.find_stages(args.name, stages=["denoiser", *POOLED], shared_apps={})
    for stage in set(stages).difference(args.shared_stages or ()):
        stages[stage].start(StageReplica(args, stage, cluster))
    plan = plan_of(SMALL, reader=RequestReader({args.name: args.make()}))
    running = run_plan(plan, handles=stages, order=lambda step: Order(step.name, step.call, family=args.name))
    return asyncio.run(asyncio.wait_for(running, 120)).open().frames_digest


def test_each_model_computes_with_its_own_weights_in_a_shared_pool(folder_of, tmp_path, cluster):
    tuned = shutil.copytree(folder_of("wan-2.1"), tmp_path / "tuned")
    (file,) = tuned.glob("vae/*.safetensors")
    save_file({key: 0.5 * tensor for key, tensor in load_file(file).items()}, file)
    first = FamilyArgs(name="first", weights=str(folder_of("wan-2.1")), shared_stages=POOLED)
    second = FamilyArgs(name="second", weights=str(tuned), shared_stages=POOLED)
    pool = SharedReplica(SharedArgs(families=[first, second], stages=POOLED), cluster)
    cluster.share("first", POOLED)
    cluster.share("second", POOLED).start(pool)
    alone = frames_of(FamilyArgs(name="alone", weights=str(tuned)), cluster)
    assert frames_of(second, cluster) == alone
    assert frames_of(first, cluster) != alone
