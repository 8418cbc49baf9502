"""diffusers' models skip the passes that their plans say, alone, in batches, on ranks, offloaded and resumed."""

from collections import Counter

import pytest
import torch

from aiprod_components.calibration import calibrate
from aiprod_components.calls import Sample
from aiprod_components.stages.offloaded_state import OffloadedState
from testbed.models.tiny_diffusers import MODELS, VARIANTS
from testbed.servers.one_process import OneProcess, Replicas
from tests.support.components.architectures.diffusers.apart import CPU
from tests.support.components.architectures.diffusers.asking import Served
from tests.support.components.architectures.diffusers.drafts import body_of, distance, draft_of, drawn, latents_in
from tests.support.components.architectures.diffusers.ranks import on_ranks
from tests.support.components.architectures.diffusers.steps import ROUNDING, passes_through, stored
from tests.support.parameters import slow_but
from tests.support.pretend_offloading import offloading_on_the_cpu
from tests.support.skipping import replacing_results, table_of, write_tables

PATTERNS = ("c--c-", "c-c--")
FAST = {"steps": 5, "acceleration": "regular"}
# The second transformer takes the last two steps, and computes the first of them.
TWO = {"flow_shift": 3, "boundary_ratio": 0.7}


@pytest.fixture(scope="module")
def serve(folder_of, tmp_path_factory):
    file = write_tables(tmp_path_factory.mktemp("tables") / "tables.json", table_of(*PATTERNS), table_of(PATTERNS[0]))
    return lambda name, **args: Served(folder_of(name), magnitudes=file, **args)


@pytest.fixture(scope="module")
def wan(serve):
    return serve("wan-2.2-5b")


def blocks_of(served):
    (transformer,) = served.stages["denoiser"]._transformers.modules.values()
    build = served.family.transformer_layout
    return [block for name in filter(None, (build.early_blocks, *build.blocks)) for block in getattr(transformer, name)]


ONE_TRANSFORMER = [name for name in MODELS | VARIANTS if "a14b" not in name and name != "wan-dmd"]


@pytest.mark.parametrize("name", slow_but(ONE_TRANSFORMER, "wan-2.2-5b"))
def test_a_skipped_pass_adds_the_last_residual_and_computes_no_block(name, serve):
    served = serve(name)
    denoiser, build, blocks = served.stages["denoiser"], served.family.transformer_layout, blocks_of(served)
    exact, fast = draft_of(served, steps=5), draft_of(served, **FAST)
    patterns = PATTERNS[: 1 if build.batches_guidance else exact.passes]
    with replacing_results(blocks[0], blocks[-1], patterns, streams={build.video_index: "hidden_states"}, text_first=build.text_first):
        expected = drawn(denoiser, exact)
    computed = []
    with blocks[0].register_forward_hook(lambda *_: computed.append(exact.passes if build.batches_guidance else 1)):
        assert torch.equal(drawn(denoiser, fast), expected)
    assert sum(computed) == fast.work(served.family.grid).network_calls == 2 * exact.passes
    assert not torch.equal(drawn(denoiser, exact), expected)


@pytest.mark.slow
@pytest.mark.parametrize("name", ["wan-vace", "flux-2-dev", "z-image", "kandinsky-5"])
def test_every_list_of_blocks_is_skipped_as_the_price_says(name, serve):
    served, computed = serve(name), Counter()
    (transformer,) = served.stages["denoiser"]._transformers.modules.values()
    lists = {key: each for key, each in transformer.named_children() if isinstance(each, torch.nn.ModuleList)}
    for key, blocks in lists.items():
        blocks[0].register_forward_hook(lambda *_, key=key: computed.update([key]))
    drawn(served.stages["denoiser"], call := draft_of(served, **FAST))
    priced = call.work(served.family.grid).network_calls
    assert len(lists) > 1 and computed == dict.fromkeys(lists, priced // call.passes if served.family.batches_guidance else priced)


def check_resuming(served, denoiser, **fields):
    """Go on from a stored state after each step. Return how far the result is from that of one process."""
    state = denoiser.start(call := draft_of(served, **FAST, **fields))
    while state.done < state.total:
        state = denoiser.resume(denoiser.start(call), stored(denoiser.save_checkpoint(state)))
        (state,) = denoiser.step([OffloadedState(state).restore()])
    assert not state.block_cache, "nothing is remembered that no step needs"
    return distance(latents_in(denoiser.finish(state)), drawn(served.stages["denoiser"], call))


@pytest.mark.parametrize("fields", slow_but([{}, {"guidance_reuse_after": 0.4}, {"guidance_interval": [0.6, 0.95]}], {}), ids=str)
def test_a_resumed_request_gives_the_uninterrupted_latents(fields, wan):
    assert check_resuming(wan, wan.stages["denoiser"], **fields) == 0


def check_batches(served, denoiser):
    """Step an exact request with three fast ones, of which one is a step ahead."""
    calls = [draft_of(served, steps=5), *(draft_of(served, seed=seed, **FAST) for seed in range(3))]
    states = [denoiser.start(call) for call in calls]
    states[-1:] = denoiser.step(states[-1:])
    rows = passes_through(denoiser)
    for _ in range(4):
        states = denoiser.step(states)
    states[:-1] = denoiser.step(states[:-1])
    assert max(rows) > 1
    for state in states:
        assert distance(latents_in(denoiser.finish(state)), drawn(served.stages["denoiser"], state.call)) < ROUNDING


@pytest.mark.slow
@pytest.mark.parametrize(("name", "parallel"), [("wan-2.2-5b", "sequence"), ("wan-2.2-5b", "guidance"), ("cogvideox", "guidance")])
def test_two_ranks_skip_as_one_process_does(name, parallel, serve):
    served = serve(name, parallel=parallel)
    with on_ranks(served.family) as shared:
        check_batches(served, shared)
        assert check_resuming(served, shared) < ROUNDING


@pytest.mark.slow
def test_offloaded_blocks_are_skipped_alike(wan, serve):
    call = draft_of(wan, **FAST)
    with offloading_on_the_cpu():
        offloaded = drawn(serve("wan-2.2-5b", offload="group").stages["denoiser"], call)
    assert torch.equal(offloaded, drawn(wan.stages["denoiser"], call))


@pytest.mark.slow
def test_two_pools_make_the_same_frames_and_are_priced_by_their_own_passes(serve):
    fields = {"num_inference_steps": 5, "acceleration": "regular", **TWO}
    split = serve("wan-2.2-a14b", split=True)
    left_out = [step.call.left_out for step in split.read(**fields).plan.steps if isinstance(step.call, Sample)]
    assert left_out == ["3 of 6 passes", "2 of 4 passes"]
    assert split.make(**fields) == serve("wan-2.2-a14b").make(**fields)


@pytest.mark.slow
def test_a_job_costs_less_and_its_receipt_says_what_was_left_out(wan, tmp_path):
    server = OneProcess(tmp_path, Replicas(wan.family))
    exact = server.post("", body_of(wan, num_inference_steps=5))
    fast = server.make(body_of(wan, num_inference_steps=5, acceleration="regular"))
    assert {receipt["step"]: receipt["left_out"] for receipt in fast["stages"] if "left_out" in receipt} == {"draft": "6 of 10 passes"}
    assert fast["cost"] < exact["cost"]


def test_calibration_gives_the_mean_ratios_of_the_residuals_magnitudes(wan):
    blocks, entered, norms = blocks_of(wan), [], []
    with (
        blocks[0].register_forward_pre_hook(lambda _, args: entered.append(args[0])),
        blocks[-1].register_forward_hook(lambda _, __, made: norms.append((made - entered[-1]).norm(dim=-1))),
    ):
        drawn(wan.stages["denoiser"], draft_of(wan, steps=3))
    expected = [1, 1, *((now / then).mean().item() for now, then in zip(norms[2:], norms, strict=False))]
    table = calibrate([wan.read(num_inference_steps=3).plan], wan.family, device=CPU)
    assert table.conditional == pytest.approx(expected[::2], abs=1e-5)  # five decimals are kept
    assert table.unconditional == pytest.approx(expected[1::2], abs=1e-5)
