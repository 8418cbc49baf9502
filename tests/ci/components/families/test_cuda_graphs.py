"""Every family makes the same latents with `cuda_graphs`. The graphs are a stand-in's, on the CPU."""

from contextlib import closing, nullcontext
from functools import cache, partial

import pytest

from aiprod_components.architectures import make_family
from aiprod_components.architectures.ltx2 import text_encoder
from aiprod_components.errors import ConfigError, UnsupportedOptionError
from aiprod_components.kernels.graphs import POOLS, all_graphs
from aiprod_components.local import LocalStages, NoProgress
from aiprod_components.plan import fill
from aiprod_components.stages import make_stage
from aiprod_components.stages.distributed.rank_group import Ranks
from testbed.models.tiny_diffusers import MODELS
from tests.support import tiny_models
from tests.support.components.architectures.diffusers.steps import ROUNDING
from tests.support.components.architectures.ltx2.rank_processes import RankProcess
from tests.support.components.kernels.stand_in_graphs import StandInPool, with_broken_pool, with_stand_in
from tests.support.parameters import slow_but
from tests.support.skipping import table_of, write_tables
from tests.support.small_videos import CPU, distances, plan_small_video

FOLDERS = {
    "aiprod": tiny_models.write_aiprod,
    "ltx2": partial(tiny_models.make_folder, version="2.3"),
    "h3": tiny_models.write_h3,
    "echo": tiny_models.write_echo,
    **{name: partial(tiny_models.write_model, name) for name in (*MODELS, "wan-vace")},
}
WAN = "wan-2.2-a14b"
STEPS = 5


@pytest.fixture(scope="module")
def family_of(tmp_path_factory):
    folder_of = cache(lambda name: FOLDERS[name](tmp_path_factory.mktemp("model") / name))
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(text_encoder, "MAX_TOKENS", 128)
        for name in ("diffusers", "ltx2"):  # the colours of previews take seconds for each denoiser
            patch.setattr(f"aiprod_components.architectures.{name}.denoiser.fit_colour_map", lambda vae, **_: None)
        yield lambda name, **args: make_family(name, weights=str(folder_of(name)), **{"precision": "float32", **args})


@pytest.fixture
def stand_in(monkeypatch):
    monkeypatch.setitem(POOLS, "cpu", StandInPool)


def call_of(stages, family, **fields):
    """Run a plan up to its denoiser, and return the call for that."""
    results = {}
    for step in plan_small_video(family, num_inference_steps=max(STEPS, family.limits.min_steps), **fields).steps:
        call = fill(step.call, results)
        if step.stage_id == "denoiser":
            return call
        results[step.name] = stages[step.stage_id].run(call, NoProgress())
    raise AssertionError("the plan has no denoiser")


def check(family_of, name, *, fields=None, ranks=None, **args):
    """Make two videos with graphs and without. The second one replays what the first has captured."""
    family = family_of(name, **args)
    eager = LocalStages(family, device=CPU)
    others = set(all_graphs())
    stage = make_stage("denoiser", family_of(name, **args, cuda_graphs=True), device=CPU, ranks=ranks)
    graphs = set(all_graphs()) - others
    with closing(stage) if ranks else nullcontext():
        for more in ({}, {"seed": 2, "prompt": 'a ball that says "SHUT"'}):
            call = call_of(eager, family, **(fields or {}), **more)
            made, expected = ({name: each.run(call, NoProgress())} for each in (stage, eager["denoiser"]))
            # Without graphs Wan projects a prompt's padding once, and Mochi has diffusers' attention.
            assert distances(made, expected)[name] <= (ROUNDING if ranks or name.startswith(("wan", "skyreels", "mochi")) else 0)
    assert graphs and all(each.replays for each in graphs)
    assert not any(each.errors for each in graphs)


@pytest.mark.parametrize("name", slow_but(FOLDERS, "aiprod", "ltx2", "h3", "echo", WAN))
def test_replayed_blocks_give_the_eager_latents(name, family_of, stand_in):
    check(family_of, name)


@pytest.mark.parametrize("name", slow_but(["aiprod", "ltx2", WAN, "h3"], "aiprod"))
def test_passes_are_skipped_as_without_graphs(name, family_of, stand_in, tmp_path):
    tables = write_tables(tmp_path / "magnitudes.json", table_of("c-c-c", "c--cc"), table_of("c-c-c"))
    check(family_of, name, magnitudes=tables, fields={"acceleration": "regular"})


@pytest.mark.parametrize("name", slow_but(["aiprod", "ltx2", WAN], "aiprod"))
def test_the_block_cache_decides_as_without_graphs(name, family_of, stand_in):
    check(family_of, name, cache=0.5)


@pytest.mark.slow
@pytest.mark.parametrize("precision", ["bfloat16", "float8", "float8_products"])
def test_narrow_layers_are_replayed(precision, family_of, stand_in):
    check(family_of, "ltx2", precision=precision)


@pytest.mark.parametrize("name", slow_but(["ltx2", WAN, "h3"], "ltx2"))
@pytest.mark.parametrize("follower", slow_but(["replays", "has fallen back"], "replays"))
def test_ranks_exchange_between_their_graphs(name, follower, family_of, stand_in):
    prepare = with_stand_in if follower == "replays" else with_broken_pool
    check(family_of, name, ranks=Ranks(2, lambda factory, setup: RankProcess(partial(prepare, factory), setup), timeout=60.0))


@pytest.mark.parametrize("name", ["aiprod", WAN])
def test_a_cpu_refuses_the_option(name, family_of):
    with pytest.raises(UnsupportedOptionError, match="cuda_graphs needs a CUDA GPU, and the device is cpu"):
        make_stage("denoiser", family_of(name, cuda_graphs=True), device=CPU)


@pytest.mark.parametrize(("name", "args"), [("aiprod", {"compile": True}), (WAN, {"compile": True}), (WAN, {"offload": "group"})])
def test_options_that_replace_blocks_or_move_them_are_refused(name, args, family_of):
    with pytest.raises(ConfigError, match=r"cuda_graphs and .* do not go together"):
        family_of(name, cuda_graphs=True, **args)
