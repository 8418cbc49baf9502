"""Build the Serve applications of each layout for a workload, with simulated GPUs in place of real ones."""

from collections import Counter
from collections.abc import Callable, Mapping
from dataclasses import dataclass, replace

from aiprod.capacity.layouts.applications import NO_SCALING_DELAYS, cluster_applications
from aiprod.capacity.layouts.calls import ENCODING_CORES
from aiprod.capacity.layouts.costs import StageCost
from aiprod.capacity.layouts.layout import Deployment, Layout, LayoutForm, StageId
from aiprod.capacity.layouts.planner import plan_groups, plan_layout
from aiprod.capacity.simulation.graph import graphs_of
from aiprod_components.stage_table import STAGES
from benchmarks.layouts.seats import Seat, Timing
from benchmarks.layouts.workloads import Workload
from benchmarks.simulated_server import Options
from deployments.config.autoscaling import POLICY
from deployments.config.defaults import FAMILY, SHARED
from deployments.config.settings import FamilyArgs

# Assumed: to start a process, and to load its weights.
PROCESS_SECONDS = 12.0
BYTES_PER_SECOND = 1e9


@dataclass(frozen=True)
class Case:
    """A layout and its applications. `is_divided`: each model has its own cards for good."""

    workload: Workload
    layout: Layout
    applications: list[Options]
    is_divided: bool = False

    def seats(self) -> dict[str, Seat]:
        """Return the seat of each APPLICATION.DEPLOYMENT that the layout puts on cards."""
        planned = {place: each for each in self.layout.deployments for place in each.stage_ids}
        calls = self._count_calls()
        seats: dict[str, Seat] = {}
        for application in self.applications:
            for name in {each["name"] for each in application["deployments"]} - {FAMILY}:
                deployment = planned[_a_place_of(application, name)]
                if deployment.replicas_by_node_pool:
                    seats[f"{application['name']}.{name}"] = self._seat(deployment, calls)
        return seats

    def _count_calls(self) -> Counter[StageId]:
        families = {args["name"]: FamilyArgs(**args).make() for args in self.layout.family_args}
        graphs = graphs_of(self.workload.traffic({name: [0.0] for name in families}), families)
        return Counter(StageId(task.family, task.stage) for graph in graphs for task in graph.tasks)

    def _seat(self, deployment: Deployment, calls: Mapping[StageId, int]) -> Seat:
        workload = self.workload
        costs = {place: self._cost_of(place) for place in deployment.stage_ids}
        timings: dict[str, Timing] = {}
        for place in costs.keys() & calls.keys():
            cost = costs[place]
            way = cost.ways[0] if deployment.vae_budget_bytes is None else cost.way_in(deployment.vae_budget_bytes)
            # Costs are those of an average video of all families.
            scale = len(workload.families) / calls[place] / workload.faster
            timings[str(place)] = Timing(
                card=scale * way.seconds[workload.card],
                host=scale * cost.host_seconds / ENCODING_CORES,
                on_ranks=self._on_ranks(place),
            )
        networks = {name: size for cost in costs.values() for name, size in cost.networks.items()}
        pools = [pool for pool in self.layout.pools if pool.name in deployment.replicas_by_node_pool]
        places = [(pool, number) for pool in pools for number in range(pool.max_gpus)]
        return Seat(
            name="-".join(deployment.replicas_by_node_pool) if deployment.num_gpus > 0.5 else deployment.name,
            cards=[
                f"{pool.name}-{number}"
                for pool, number in places
                if not deployment.borrowed_gpu_indices or number % pool.gpus in deployment.borrowed_gpu_indices
            ],
            start=(PROCESS_SECONDS + sum(networks.values()) / BYTES_PER_SECOND) / workload.faster,
            timings=timings,
            ranks=deployment.ranks_per_replica,
        )

    def _on_ranks(self, place: StageId) -> Mapping[int, float]:
        (model,) = [each for each in self.workload.costs().models if each.name == place.family]
        call = next(call for request in model.requests for call in request.calls if call.stage == place.stage)
        return call.on_ranks.get(self.workload.card, {})

    def _cost_of(self, place: StageId) -> StageCost:
        model = next(each for each in self.workload.costs().models if each.name == place.family)
        options = self.layout.added_options[place.family]
        return next(each for each in model.variants if each.options == options).stages[place.stage]


def _a_place_of(application: Options, deployment: str) -> StageId:
    args = application["args"]
    if deployment != SHARED:
        return StageId(args["name"], deployment)
    return StageId(args["families"][0]["name"], args.get("stages", ["denoiser"])[0])


def planned(workload: Workload, form: LayoutForm) -> Layout:
    return plan_layout(workload.costs(), workload.pools(), form=form).layout


def pools(workload: Workload) -> Case:
    """Serve a deployment for each stage, as the planner writes it for a cluster."""
    layout = planned(workload, "pools")
    return Case(workload, layout, cluster_applications(layout, scales=workload.shifts))


def whole(workload: Workload) -> Case:
    """Give each model its share of the cards, with all of its stages in one process on each."""
    costs = workload.costs()
    share = workload.pools(workload.count // len(costs.models))
    alone = [costs.model_copy(update={"models": (model,)}) for model in costs.models]
    layouts = [plan_layout(each, share, form="shared").layout for each in alone]
    (pool,) = layouts[0].pools
    layout = replace(
        layouts[0],  # its videos are those of all models, since its costs are a share of theirs
        family_args=tuple(each.family_args[0] for each in layouts),
        added_options={name: own for each in layouts for name, own in each.added_options.items()},
        pools=(pool.model_copy(update={"max": workload.count}),),
        deployments=tuple(each.deployments[0] for each in layouts),
        job_slots=sum(each.job_slots for each in layouts),
    )
    return Case(workload, layout, cluster_applications(layout, scales=False), is_divided=True)


def scaled(workload: Workload) -> Case:
    """Let whole replicas exchange their cards by the same policy as pools."""
    case = whole(workload)
    names = {f"{each['name']}.{SHARED}": 1 for each in case.applications}
    for application in case.applications:
        arguments = {"cards": [{"count": workload.count, "deployments": names}]}
        application["autoscaling_policy"] = {"policy_function": POLICY, "policy_kwargs": arguments}
        (deployment,) = application["deployments"]
        deployment["max_ongoing_requests"] = STAGES["denoiser"].max_ongoing  # to free a card as soon
        deployment["autoscaling_config"] = {
            "min_replicas": 1,
            "initial_replicas": deployment.pop("num_replicas"),
            "max_replicas": workload.count,
            **NO_SCALING_DELAYS,
        }
    return replace(case, is_divided=False)


def groups(workload: Workload) -> Case:
    """Serve the largest groups of ranks that the planner has for a latency goal."""
    layout = replace(plan_groups(workload.costs(), workload.pools(), node_gpus=workload.count)[0], has_fixed_replicas=True)
    return Case(workload, layout, cluster_applications(layout))


FORMS: Mapping[str, Callable[[Workload], Case]] = {"whole": whole, "scaled": scaled, "pools": pools, "groups": groups}
THROUGHPUT_CASES = ("fastwan-whole", "fastwan-pools", "wans-whole", "wans-scaled", "wans-pools")
LATENCY_CASES = ("light-whole", "light-groups", "heavy-whole", "heavy-groups")
CASES = (*THROUGHPUT_CASES, *LATENCY_CASES)
