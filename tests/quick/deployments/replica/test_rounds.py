"""Which calls of a shared process go first, on a stand-in for a GPU that holds one stage at a time."""

import threading
import time

import pytest
import torch

from aiprod_components.devices.out_of_memory import is_out_of_memory
from aiprod_components.errors import CancelledError, CheckpointError
from deployments.replica.execution.stage_thread import StageThread
from deployments.replica.gpu.residency import GPU
from deployments.replica.gpu.weight_groups import find_weights
from deployments.replica.progress import CallProgress
from deployments.scheduling import policy
from tests.support.deployments.replica.counting import Counter, Counting, Whole, answered, turn_of


class OneAtATime(GPU):
    is_shared = True

    def __init__(self, first):
        super().__init__(torch.device("cpu"))
        self.loaded = [first]

    def is_ready(self, stage_id):
        return stage_id == self.loaded[-1]

    def run(self, stage_id, work, **how):
        if not self.is_ready(stage_id):
            self.loaded.append(stage_id)
            self.moved_at = time.monotonic()
        return work()


@pytest.fixture
def card(monkeypatch):
    monkeypatch.setattr(policy, "LINGER_SECONDS", 0.0)
    return OneAtATime("a.denoiser")


def order_of(names, card, *, jobs=8, urgent=""):
    """Small letters are calls for model a, capitals for model b."""
    stage, thread = Whole(), StageThread("stages", card)
    thread.order.jobs_per_round = jobs
    stage_ids = {name: "a.denoiser" if name.islower() else "b.denoiser" for name in names}
    answered(thread, *(turn_of(stage, Counting(name, 1), stage_id=stage_ids[name], head_start=36.0 * (name in urgent)) for name in names))
    return stage.order


def test_the_loaded_model_goes_first_for_a_round_and_then_the_call_that_has_waited_longest(card):
    assert order_of("aAbBcCdDe", card, jobs=3) == "abcABCdeD"


def test_a_call_ranks_by_the_age_of_its_job_and_by_all_of_its_work(card):
    stage = Whole()
    long = turn_of(stage, Counting("l", 1), stage_id="a.denoiser", cost=500, job_seconds=100, other_cost=5000)
    new = turn_of(stage, Counting("n", 1), stage_id="a.denoiser", cost=500)
    ending = turn_of(stage, Counting("e", 1), stage_id="a.denoiser", cost=1000, job_seconds=100)
    answered(StageThread("stages", card), long, new, ending)
    assert stage.order == "eln"


def test_a_priority_goes_before_the_loaded_model(card):
    assert order_of("abAc", card, urgent="A") == "Aabc"


def test_a_round_waits_for_the_next_call_of_its_job(card, monkeypatch):
    monkeypatch.setattr(policy, "LINGER_SECONDS", 600.0)
    stage, thread = Whole(), StageThread("stages", card)
    answered(thread, turn_of(stage, Counting("a", 1), stage_id="a.denoiser", job="1"))
    other = thread.submit_task(turn_of(stage, Counting("A", 1), stage_id="b.denoiser", job="2"))
    thread.submit_task(turn_of(stage, Counting("b", 1), stage_id="a.vae_decoder", job="1")).result(10)
    monkeypatch.setattr(policy, "LINGER_SECONDS", 0.0)
    other.result(10)
    assert stage.order == "abA"


@pytest.mark.parametrize(("stage_id", "moves"), [("a.text_encoder", 2), ("b.text_encoder", 1)])
def test_a_long_draft_lets_in_other_stages_of_its_model_but_no_other_model(stage_id, moves, card, monkeypatch):
    thread, began, short = StageThread("stages", card), threading.Event(), Whole()

    def step(states):
        began.set()
        if states[0].done == 2:
            arrived.wait(10)
            monkeypatch.setattr(policy, "MIN_UNFAIR_SECONDS", 0.0)

    arrived = threading.Event()
    draft = thread.submit_task(turn_of(Counter(step), Counting("a", 6), stage_id="a.denoiser"))
    began.wait(10)
    other = thread.submit_task(turn_of(short, Counting("b", 1), stage_id=stage_id))
    arrived.set()
    assert draft.result(10) == "a took 6" and other.result(10) is None
    assert len(card.loaded) - 1 == moves


def test_no_weights_are_moved_for_a_cancelled_call(card):
    stopped = CallProgress()
    stopped.stop()
    (answer,) = answered(StageThread("stages", card), turn_of(Whole(), Counting("A", 1), stage_id="b.denoiser", progress=stopped))
    assert isinstance(answer, CancelledError) and card.loaded == ["a.denoiser"]


def test_requests_of_two_models_never_share_a_step():
    one, other, thread = Counter(), Counter(), StageThread("stages")
    thread.sizes.max_size = 8
    answered(thread, turn_of(one, Counting("a", 8), stage_id="a.denoiser"), turn_of(other, Counting("b", 8), stage_id="b.denoiser"))
    assert (one.steps, other.steps) == (["a"] * 8, ["b"] * 8)


def test_tied_and_expanded_weights_are_moved_once_and_at_their_true_size():
    stage, network = Whole(), torch.nn.Sequential(torch.nn.Linear(4, 4, bias=False), torch.nn.Linear(4, 4, bias=False))
    network[1].weight = network[0].weight
    network.register_buffer("outline", torch.zeros(()).expand(1000, 1000))
    stage.parts, stage.cached_for_all = {"transformer": [network]}, torch.ones(100)
    assert sorted(storage.nbytes() for storage in find_weights(stage, torch.device("cpu")).storages) == [4, 64]


def test_every_way_to_run_out_of_memory_is_known_also_behind_another_error():
    with pytest.raises(RuntimeError) as cpu:
        torch.empty(2**60, dtype=torch.uint8)
    blamed = CheckpointError("lora 'anime' does not belong to this model")
    blamed.__cause__ = torch.OutOfMemoryError("CUDA out of memory")
    cublas = RuntimeError("CUDA error: CUBLAS_STATUS_ALLOC_FAILED when calling `cublasCreate(handle)`")
    assert all(map(is_out_of_memory, (cpu.value, blamed, cublas, RuntimeError("MPS backend out of memory (MPS allocated: 5 GB)"))))
    solver = "cusolver error: CUSOLVER_STATUS_INTERNAL_ERROR, when calling `{}(handle)`"
    assert is_out_of_memory(RuntimeError(solver.format("cusolverDnCreate")))
    assert is_out_of_memory(RuntimeError("CUDA driver error: out of memory"))
    assert is_out_of_memory(RuntimeError('NVML_SUCCESS == r INTERNAL ASSERT FAILED at "CUDACachingAllocator.cpp":830, please report a bug'))
    assert is_out_of_memory(RuntimeError("GET was unable to find an engine to execute this computation"))
    assert is_out_of_memory(RuntimeError("CUDA driver error: device not ready"))
    assert not is_out_of_memory(RuntimeError(solver.format("cusolverDnSgetrf")))
    assert not is_out_of_memory(RuntimeError("CUDA error: an illegal memory access was encountered"))
