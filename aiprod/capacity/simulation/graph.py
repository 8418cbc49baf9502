"""Turn each class of requests in a traffic file into its graph of stage calls, using the server's own planner."""

from collections.abc import Hashable, Mapping
from typing import Any

from aiprod.capacity.traffic import Arrival, Traffic
from aiprod_components.calls import Denoise, DenoiseAudio, Pause, Refine, Sample
from aiprod_components.errors import InvalidRequestError
from aiprod_components.families.base import Family
from aiprod_components.plan import Call, Plan
from deployments.jobs.work import Graph, graph_of
from deployments.service.parsing.body import Body
from deployments.service.parsing.request_reader import RequestReader


def plan_of(request: Mapping[str, Any], *, reader: RequestReader) -> Plan:
    """Plan one request from a traffic file, with a generated prompt and seed. Raises InvalidRequestError as the server would."""
    # A dummy `Arrival` supplies the prompt and the seed.
    return reader.read(Body(Arrival(0.0, "", request, None, number=0).body, is_json=True)).plan


def plans_of(traffic: Traffic, families: Mapping[str, Family]) -> tuple[Plan, ...]:
    """Plan a request of each class. Raises InvalidRequestError naming the class that the server would refuse."""
    reader = RequestReader(families)
    plans = list[Plan]()
    for index, each in enumerate(traffic.classes):
        try:
            plans.append(plan_of(each.request, reader=reader))
        except InvalidRequestError as error:
            field = f"classes.{index}.request"
            raise InvalidRequestError(f"traffic: {field} would be refused: {error.message}", field=field) from error
    return tuple(plans)


def sampling_of(call: Call[Any]) -> tuple[int, Hashable]:
    """Return a call's number of sampler steps, and the key that calls must share to be batched; (1, None) for a call without steps."""
    match call:
        case Denoise() | DenoiseAudio() | Refine():
            return max(call.sampling.num_inference_steps, 1), (type(call), call.video)
        case Sample():
            return max(call.steps, 1), (type(call), call.video)
        case Pause():  # a draft, which stops the call that it wraps after some steps
            return call.steps, sampling_of(call.call)[1]
        case _:
            return 1, None


def graphs_of(traffic: Traffic, families: Mapping[str, Family]) -> tuple[Graph, ...]:
    """Return the tasks of each class of requests. Raises InvalidRequestError as `plans_of` does."""
    return tuple(map(graph_of, plans_of(traffic, families)))
