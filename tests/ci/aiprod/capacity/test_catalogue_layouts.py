"""Every published model uses its GPUs, or its layout says which memory prevents that. All is computed."""

import re
from itertools import product
from random import Random

import pytest

from aiprod.capacity.gpus import find_gpu
from aiprod.capacity.layouts.applications import cluster_applications, machine_applications
from aiprod.capacity.layouts.planner import plan_layout
from aiprod.capacity.pools import parse_gpus
from aiprod_components.hub.catalogue import CATALOGUE
from testbed.instruments.stage_costs import recorded
from tests.support.aiprod.capacity.layouts import place_on_nodes, place_on_one_node, replicas_of, with_fewer_steps

MODELS = [name for name in CATALOGUE if name != "ltx2.5"]  # whose widths the testbed does not have
STEPS = (1, 4 / 100)  # the default, and four passes in the place of 50 guided steps
CASES = list(product(STEPS, (24, 48, 80), range(1, 17)))


def stages_in(costs, layout):
    (options,) = layout.added_options.values()
    return next(each.stages for each in costs.models[0].variants if each.options == options)


def check_placement(costs, layout, count):
    """Start the replicas in a random order: each finds a card, and no card gets more than it holds."""
    random = Random(count)
    replicas = replicas_of(cluster_applications(layout, scales=False))
    random.shuffle(replicas)
    stages = stages_in(costs, layout)
    rooms = {each.name: each.vae_budget_bytes or 0 for each in layout.deployments}
    gpus = {pool.name: pool.gpu_kind for pool in layout.pools}
    for (pool, _), names in place_on_nodes(replicas, layout.pools, random).items():
        own = {name: stages[name.partition(".")[2]] for name in names}
        peak = sum(max(own[name].min_bytes, own[name].weight_bytes + rooms[name]) for name in names)
        assert gpus[pool].fits(peak - 1, processes=len(names)), names
    replicas = replicas_of(machine_applications(layout, range(count), threads=1))
    random.shuffle(replicas)
    unused = count - sum(pool.max_gpus for pool in layout.pools)
    assert place_on_one_node(replicas, count).count(1) == unused


@pytest.mark.parametrize("stride", [13, pytest.param(1, marks=pytest.mark.slow)])
@pytest.mark.parametrize("name", MODELS)
def test_a_layout_uses_95_percent_of_the_gpus_or_names_the_memory(name, stride):
    for steps, size, count in CASES[MODELS.index(name) % stride :: stride]:
        costs = with_fewer_steps(recorded(name), steps)
        choice = plan_layout(costs, parse_gpus(f"{size}GB:{count}"))
        for layout in (each for each in (choice.layout, choice.alternative) if each is not None):
            case = (steps, size, count, layout.form, layout.idle_reason)
            gpu = find_gpu(f"{size}GB").name
            stages = stages_in(costs, layout).values()
            minimum, maximum = (sum(pick(way.seconds[gpu] for way in each.ways) for each in stages) for pick in (min, max))
            seconds = layout.gpu_utilization * count * 3600 / layout.videos_per_hour
            assert layout.gpu_utilization < 1.001 and 0.999 * minimum < seconds < 1.001 * maximum, case
            if layout.gpu_utilization < 0.95:
                needed, there = map(float, re.findall(r"([\d.]+) GB", layout.idle_reason))
                assert layout.idle_reason.startswith("GPU memory") and needed >= there == find_gpu(gpu).memory_gb, case
            if layout.form == "pools":
                check_placement(costs, layout, count)


@pytest.mark.parametrize("name", ["wan2.2-5b", "wan2.2-i2v", "fastwan2.2-5b", "ltx2.3-distilled"])
@pytest.mark.parametrize("gpus", ["H100:8,L4:2", "L4:3,L40S:4,A100:2"])
def test_pools_on_mixed_gpus_start_in_any_order(name, gpus):
    pools = parse_gpus(gpus)
    layout = plan_layout(recorded(name), pools, form="pools").layout
    check_placement(recorded(name), layout, sum(pool.max_gpus for pool in pools))


@pytest.mark.parametrize("count", [1, 2, 3, 5, 8, 16])
def test_fastwans_pools_make_as_many_videos_as_whole_replicas(count):
    choice = plan_layout(recorded("fastwan2.2-5b"), parse_gpus(f"H100:{count}"), form="pools")
    assert choice.layout.videos_per_hour >= max(0.98 * choice.alternative.videos_per_hour, 4000 / 8 * count)
