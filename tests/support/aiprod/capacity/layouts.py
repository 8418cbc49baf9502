"""Costs that are written by hand, and a stand-in for the way that Ray places replicas."""

from collections import defaultdict

from aiprod.capacity.gpus import GPUS, find_gpu
from aiprod.capacity.layouts.costs import CallCost, Costs, ModelCost, RequestCost, RunMode, StageCost, Variant
from aiprod.capacity.layouts.variants import estimate_costs
from aiprod.capacity.pools import POOL_LABEL
from aiprod.cli.serving.generated_config import make_config
from aiprod_components.stage_table import SAMPLING_STAGES

WHOLE = 10_000  # Ray counts a GPU in so many parts


def costs_by_hand(**stages):
    """Return a model whose stages have these (gigabytes, seconds on an H100[, CPU seconds])."""

    def cost(stage, gigabytes, seconds, host=0.0):
        times = {gpu.name: seconds * find_gpu("H100").tflops / gpu.tflops for gpu in GPUS}
        return StageCost(networks={stage: gigabytes * 1e9}, ways=[RunMode(working=0, seconds=times)], host_seconds=host)

    variant = Variant(options={}, stages={stage: cost(stage, *each) for stage, each in stages.items()})
    return Costs(models=[ModelCost(args={"name": "it"}, variants=[variant])], source="by hand")


def with_requests(costs, *, steps=1, on_ranks=None, has_tiles=False):
    """Give a model one request, which calls its stages in order.

    `on_ranks` has the share of a sampling's seconds on so many, and if it `has_tiles` of the decoding's.
    """
    (model,) = costs.models
    calls = []
    for stage, cost in model.variants[0].stages.items():
        seconds = cost.ways[0].seconds
        sampling = {"steps": steps, "on_ranks": dict.fromkeys(seconds, on_ranks or {})} if stage in SAMPLING_STAGES else {}
        if has_tiles and stage == "vae_decoder":
            sampling = {"on_ranks": dict.fromkeys(seconds, on_ranks)}
        calls.append(CallCost(stage=stage, inputs=[len(calls) - 1] if calls else [], seconds=seconds, **sampling))
    changes = {"requests": (RequestCost(calls=calls),), "ranks": tuple(on_ranks or ())}
    return costs.model_copy(update={"models": (model.model_copy(update=changes),)})


def with_fewer_steps(costs, share):
    record = costs.model_dump()
    for variant in record["models"][0]["variants"]:
        for cost in filter(None, map(variant["stages"].get, SAMPLING_STAGES)):
            cost["streamed"] *= share
            for way in cost["ways"]:
                way["seconds"] = {gpu: share * each for gpu, each in way["seconds"].items()}
    return Costs.model_validate(record)


def made_for(gpus, name="miniature", *, sizes=None, pools=False, **args):
    """Make a config without a rehearsal, for weights of these `sizes`."""
    return make_config(estimate_costs({"name": name, **args}, gpus[0], sizes), gpus, cpus=2, pools=pools)


def replicas_of(applications):
    """Return the name and the options of each replica with a GPU."""
    return [
        (f"{application['name']}.{each['name']}", each)
        for application in applications
        for each in application["deployments"]
        if each.get("ray_actor_options", {}).get("num_gpus")
        for _ in range(each["num_replicas"])
    ]


def _asked(options):
    return round(WHOLE * options["ray_actor_options"]["num_gpus"])


def place_on_one_node(replicas, count):
    """Put each replica on the fullest GPU with room, as Ray's TryAllocate does. Return what is left of each."""
    free = [WHOLE] * count
    for name, options in replicas:
        rooms = [room for room in free if room >= _asked(options)]
        assert rooms, f"{name} finds no GPU"
        free[free.index(min(rooms))] -= _asked(options)
    return [room / WHOLE for room in free]


def place_on_nodes(replicas, pools, random):
    """Put each replica on any node that Serve may choose. Return the names on each (pool, number)."""
    free = {(pool.name, number): WHOLE for pool in pools for number in range(pool.max)}
    placed = defaultdict(list)
    for name, options in replicas:
        labels = options["ray_actor_options"]["label_selector"][POOL_LABEL].removeprefix("in(").removesuffix(")").split(",")
        maximum = options.get("max_replicas_per_node", WHOLE)
        nodes = [
            node for node, room in free.items() if node[0] in labels and room >= _asked(options) and placed[node].count(name) < maximum
        ]
        assert nodes, f"{name} finds no node"
        node = random.choice(nodes)
        free[node] -= _asked(options)
        placed[node].append(name)
    return placed
