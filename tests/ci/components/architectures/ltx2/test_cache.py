"""First-block caching: when blocks are skipped, what is remembered, and how close results stay."""

import math
import weakref
from collections import Counter
from collections.abc import Callable
from dataclasses import replace
from functools import cache
from pathlib import Path
from typing import Any, cast

import pytest
import torch
import yaml
from torch.overrides import TorchFunctionMode

from aiprod_components.architectures.ltx2.family import LTX2Family
from aiprod_components.architectures.ltx2.options import LTX2Options
from aiprod_components.architectures.ltx2.state import JointState
from aiprod_components.calls import LoraUse, Pass
from aiprod_components.errors import CancelledError, ConfigError
from aiprod_components.stages.base import run_steps
from aiprod_components.stages.block_cache import BlockResiduals, BlockRunner, Streams
from aiprod_components.tensors import Latents
from deployments.config.serve_config import check_config
from deployments.config.settings import FamilyArgs
from tests.support.components.architectures.ltx2.counting import STEPS, Counting
from tests.support.components.architectures.ltx2.desk import audio_of, family_of
from tests.support.components.architectures.ltx2.examples import EXAMPLES, with_weights
from tests.support.components.architectures.ltx2.fixtures import ONE_VERSION, FolderOf
from tests.support.components.stages.watching import Counter as Progress

NOTHING, SOME, ALL = 1e-9, 0.45, 1e9  # thresholds, and how much is left out with them
KINDS: tuple[Pass, ...] = ("conditional", "unconditional", "perturbed", "isolated")


def same(one: Latents, other: Latents) -> bool:
    return torch.equal(one.video, other.video) and torch.equal(audio_of(one), audio_of(other))


def apart(one: Latents, other: Latents) -> float:
    """Relative, the greater of the two."""
    pairs = ((one.video, other.video), (audio_of(one), audio_of(other)))
    return max(float((new - old).norm() / old.norm()) for new, old in pairs)


Cached = Callable[..., Counting]


@pytest.fixture(scope="module")
def loaded(folder_of: FolderOf) -> Cached:
    def made(threshold: float, version: str = "2.3", **options: Any) -> Counting:
        return Counting(family_of(folder_of(version), cache=threshold, **{"variant": "dev", "precision": "float32", **options}))

    return cache(made)


@pytest.fixture
def cached(loaded: Cached) -> Cached:
    """`cached(0.1)`; 0: none. Its blocks are counted anew."""

    def fresh(*form: Any, **options: Any) -> Counting:
        here = loaded(*form, **options)
        here.runs.clear()
        return here

    return fresh


# What comes out


@pytest.mark.parametrize("version", ONE_VERSION)
def test_a_threshold_below_every_change_leaves_out_nothing_and_changes_no_bit(version: str, cached: Cached):
    plain, careful = cached(0, version), cached(NOTHING, version)
    assert same(plain.run(steps=4), careful.run(steps=4)) and plain.runs == careful.runs
    assert plain.runs[0] == plain.runs[1] == 4 * (2 if version == "2.0" else 3)


@pytest.mark.slow
def test_a_greater_threshold_leaves_out_blocks_and_stays_near(cached: Cached):
    plain, some, every = cached(0), cached(SOME), cached(ALL)
    whole, nearly, hardly = (each.run(steps=12) for each in (plain, some, every))
    assert some.runs[0] == every.runs[0] == plain.runs[0] == 36  # the first block always is
    assert every.runs[1] == 3 < some.runs[1] <= 30
    assert 0 < apart(nearly, whole) < 0.25 and apart(nearly, whole) < apart(hardly, whole)


def test_a_sampler_that_asks_twice_a_step_remembers_between_its_questions(cached: Cached):
    here = cached(ALL)
    here.run(steps=3, sampler="heun")
    assert here.runs == {0: 3 * (2 * 3 - 1), 1: 3}


def test_a_pass_that_skips_the_first_blocks_attention_is_held_against_its_own_kind(cached: Cached):
    plain, some = cached(0), cached(NOTHING)
    fields: dict[str, Any] = {"skip_guidance": {"scale": 1.0, "blocks": [0]}, "steps": 3}
    assert same(plain.run(**fields), some.run(**fields))
    (state,) = some.step(some.start(**fields))
    assert state.sampling.guidance.stg_blocks == (0,)
    first = {kind: residuals.first_block[0] for kind, residuals in state.block_cache.items()}
    assert first.keys() == {*KINDS} and not torch.equal(first["perturbed"], first["conditional"])


# Whose memory


def test_requests_in_turns_get_what_each_gets_alone(cached: Cached):
    here = cached(SOME)
    expected = [here.run(seed) for seed in (1, 2)]
    alone = Counter(here.runs)
    here.runs.clear()
    states = [here.start(seed) for seed in (1, 2)]
    while states[0].done < states[0].total:
        states = [here.step(state)[0] for state in states]
    assert all(same(cast(Latents, here.stage.finish(state)), wanted) for state, wanted in zip(states, expected, strict=True))
    assert here.runs == alone and here.runs[1] < here.runs[0]


def test_members_of_a_batch_join_and_leave_with_their_own_memory(cached: Cached):
    here = cached(ALL)
    (first,) = here.step(here.start(1))
    runs = Counter(here.runs)
    first, second = here.step(first, here.start(2))  # who joins has no memory, so all is computed
    assert here.runs - runs == Counter({0: 3, 1: 3})
    runs = Counter(here.runs)
    first, second = here.step(first, second)
    (second,) = here.step(second)
    assert here.runs - runs == Counter({0: 6}) and own_memory(first) and own_memory(second)
    alone = cached(ALL)
    (once,) = alone.step(alone.start(1))
    (twice,) = alone.step(replace(once, block_cache={}))
    assert near(first, *alone.step(twice))
    late = alone.start(2)
    for _ in range(3):
        (late,) = alone.step(late)
    assert near(second, late)


def near(one: JointState, other: JointState) -> bool:
    """But for the last bits, which are others in a batch of another size."""
    assert one.done == other.done
    return torch.allclose(one.video_stream.x, other.video_stream.x, atol=1e-4) and torch.allclose(
        one.audio_stream.x, other.audio_stream.x, atol=1e-4
    )


def own_memory(state: JointState) -> bool:
    tensors = [
        tensor for residuals in state.block_cache.values() for part in (residuals.first_block, residuals.other_blocks) for tensor in part
    ]
    return all(tensor.untyped_storage().nbytes() == tensor.numel() * tensor.element_size() for tensor in tensors)


def test_a_step_leaves_its_state_as_it_was(cached: Cached):
    here = cached(SOME)
    (state,) = here.step(here.start())
    (once,), (again,) = here.step(state), here.step(state)
    assert torch.equal(once.video_stream.x, again.video_stream.x) and torch.equal(once.audio_stream.x, again.audio_stream.x)


@pytest.mark.parametrize("last", [3, 99])
def test_what_was_remembered_ends_with_its_request(last: int, cached: Cached):
    here, kept = cached(SOME), list[weakref.ref[BlockResiduals]]()

    def watch(_before: JointState, after: JointState) -> None:
        kept.extend(map(weakref.ref, after.block_cache.values()))

    try:
        run_steps(here.stage, here.call(), Progress(stop_at=last), watch=watch)
    except CancelledError:
        assert last == 3
    assert len(kept) == 4 * min(last, STEPS) and not any(reference() for reference in kept)


def test_a_state_without_its_memory_goes_on_cold(cached: Cached):
    here, plain = cached(ALL), cached(0)
    (state,) = here.step(here.start())
    arrived = replace(state, block_cache={})
    ((restored,), (residuals,)) = cached(ALL).step(arrived), plain.step(arrived)
    assert torch.equal(restored.video_stream.x, residuals.video_stream.x) and torch.equal(restored.audio_stream.x, residuals.audio_stream.x)
    (warm,) = here.step(state)
    assert not torch.equal(warm.video_stream.x, residuals.video_stream.x)


# The course of a batch


def streams_of(*rows: float) -> Streams:
    tokens = torch.tensor(rows)[:, None, None]
    return tokens.expand(-1, 3, 2).clone(), 10 * tokens.expand(-1, 2, 1)


def through(residuals, given, factors=(2.0, 3.0, 4.0)):
    """Return what blocks that multiply make, the rows for which all were computed, and what the rows remember."""
    runner = BlockRunner(residuals, threshold=0.5, caches_residuals=False)
    start = tuple(factors[0] * stream for stream in given)
    rows = runner.choose_rows(given, start)
    made = runner.finish(tuple(math.prod(factors[1:]) * stream[rows] for stream in start))
    return made, rows, runner.residuals


def test_each_row_gets_what_its_own_blocks_added():
    (images, _), rows, residuals = through([None, None], streams_of(1.0, 5.0))
    assert rows == [0, 1] and images[:, 0, 0].tolist() == [24.0, 120.0]
    (images, audio), rows, again = through(residuals, streams_of(1.1, 5.1))
    assert rows == [] and again == residuals
    # Twice what goes in, and 24 - 2 times of what went in before.
    assert images[:, 0, 0].tolist() == pytest.approx([2.2 + 22.0, 10.2 + 110.0])
    assert torch.allclose(audio[:, 0, 0], 10 * images[:, 0, 0])
    (images, _), rows, _ = through(residuals[::-1], streams_of(5.0, 1.0))
    assert rows == [] and images[:, 0, 0].tolist() == [120.0, 24.0]


@pytest.mark.parametrize("values", [(1.0, 9.0), (9.0, 5.0), (float("nan"), 5.0)])
def test_all_are_computed_where_one_has_changed_too_much(values: tuple[float, float]):
    *_, residuals = through([None, None], streams_of(1.0, 5.0))
    _, rows, _ = through(residuals, streams_of(*values))
    assert rows == [0, 1]


@pytest.mark.parametrize("stream", [0, 1])
def test_both_streams_must_be_near(stream: int):
    *_, residuals = through([None], streams_of(1.0))
    (images, audio) = streams_of(1.0)
    _, rows, _ = through(residuals, (3 * images, audio) if stream == 0 else (images, 3 * audio))
    assert rows == [0]


class Looks(TorchFunctionMode):
    """How often numbers are fetched from the device."""

    def __init__(self) -> None:
        super().__init__()
        self.count = 0

    def __torch_function__(self, func: Any, types: Any, args: Any = (), kwargs: Any = None) -> Any:
        self.count += func in (torch.Tensor.item, torch.Tensor.tolist, torch.Tensor.__bool__)
        return func(*args, **(kwargs or {}))


def test_a_pass_looks_at_the_device_once_more(cached: Cached):
    looks: list[int] = []
    for threshold in (0, NOTHING):
        here = cached(threshold)
        states = here.step(here.start(1), here.start(2))
        with Looks() as looking:
            here.step(*states)
        looks.append(looking.count)
    assert looks[1] - looks[0] == 3  # forwards of four kinds of pass


# Options


def test_the_option_comes_from_the_config_and_is_in_the_fingerprint(folder_of: FolderOf):
    weights = str(folder_of("2.3"))
    made, plain, none = (FamilyArgs(name="ltx2", weights=weights, cache=given).make() for given in (0.05, None, 0))
    assert cast(LTX2Family, made).options == LTX2Options(cache=0.05) and cast(LTX2Family, plain).options == LTX2Options()
    assert made.fingerprint != plain.fingerprint == none.fingerprint


@pytest.mark.parametrize("threshold", [-0.1, float("nan"), float("inf")])
def test_what_is_no_threshold_is_refused(threshold: float):
    with pytest.raises(ConfigError, match=r"cache .* is no threshold"):
        LTX2Options(cache=threshold)


def test_a_config_with_ranks_is_refused_as_well(folder_of: FolderOf, tmp_path: Path):
    config = with_weights(yaml.safe_load(EXAMPLES["eight-h100-pairs"].read_text()), folder_of("2.3"))
    config["applications"][0]["args"]["cache"] = 0.05
    (tmp_path / "config.yaml").write_text(yaml.safe_dump(config))
    with pytest.raises(ConfigError, match=r"ltx2\.denoiser: cache and ranks"):
        check_config(tmp_path / "config.yaml")


def test_without_a_cache_nothing_is_remembered(cached: Cached):
    plain, other = cached(0, reference=True), cached(SOME)
    assert plain.transformer.state_dict().keys() == other.transformer.state_dict().keys()
    (state,) = plain.step(plain.start())
    assert not state.block_cache and not state.pass_inputs


@pytest.mark.slow
def test_float8_goes_with_it(cached: Cached):
    plain, careful, every = (cached(threshold, precision="float8") for threshold in (0, NOTHING, ALL))
    assert same(plain.run(steps=3), careful.run(steps=3))
    every.run(steps=3)
    assert every.runs == {0: 9, 1: 3}


def test_loras_go_with_it(cached: Cached):
    plain, careful = cached(0), cached(NOTHING)
    before, with_lora = careful.run(steps=2), careful.run(steps=2, loras=[{"name": "dolly", "scale": 1.0}])
    assert careful.call(loras=[{"name": "dolly", "scale": 1.0}]).loras == (LoraUse("dolly", 1.0, careful.family.lora("dolly").digest),)
    assert same(plain.run(steps=2, loras=[{"name": "dolly", "scale": 1.0}]), with_lora)
    assert same(careful.run(steps=2), before) and not same(with_lora, before)


@pytest.mark.slow
@pytest.mark.usefixtures("uncompiled")
def test_compiled_blocks_go_with_it(cached: Cached):
    plain, careful, every = cached(0), cached(NOTHING, compile=True), cached(ALL, compile=True)
    assert apart(careful.run(steps=3), plain.run(steps=3)) < 1e-5
    assert careful.runs == plain.runs
    every.run(steps=3)
    assert every.runs == {0: 9, 1: 3}


@pytest.mark.parametrize(
    ("threshold", "fields"),
    [
        (SOME, {"sampler": "euler_ancestral"}),
        pytest.param(SOME, {"guidance_interval": [0.6, 0.98], "loras": [{"name": "dolly"}]}, marks=pytest.mark.slow),
        pytest.param(ALL, {"sampler": "res_2s", "guidance_interval": [0.6, 1]}, marks=pytest.mark.slow),
    ],
)
def test_a_request_goes_on_from_each_kept_state_as_uninterrupted(threshold: float, fields: dict[str, Any], cached: Cached):
    here = cached(threshold)
    state = here.start(**fields)
    while state.done < state.total:
        (state,) = here.step(state)
        state = here.stage.resume(here.start(**fields), here.stage.save_checkpoint(state))
    assert same(cast(Latents, here.stage.finish(state)), here.run(**fields))
