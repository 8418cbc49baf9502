"""Work out which stage calls the simulated requests make, using the server's own planner.

A traffic file describes the load to simulate (see `capacity/traffic.py`). It lists "classes" of requests. A class is
a request body, such as that of a 720p video, with the pattern in which such requests arrive. All requests of a class
make the same calls, so each class is planned once.
"""

from collections.abc import Hashable, Mapping
from typing import Any

from aiprod.capacity.traffic import Arrival, Traffic
from aiprod_components.calls import Denoise, DenoiseAudio, Pause, Refine, Sample
from aiprod_components.errors import InvalidRequestError
from aiprod_components.families.base import Family
from aiprod_components.plan import Call, Plan
from deployments.jobs.work import TaskGraph, task_graph_of
from deployments.service.parsing.body import Body
from deployments.service.parsing.request_reader import RequestReader


def plan_of(request: Mapping[str, Any], *, reader: RequestReader) -> Plan:
    """Plan one request from a traffic file, with a generated prompt and seed. Raises InvalidRequestError as the server would."""
    # `Arrival.body` adds the prompt and the seed. The arrival's time (0.0), class name ("") and cancellation (None) are unused.
    arrival = Arrival(0.0, "", request, None, number=0)
    body = Body(arrival.body, is_json=True)
    return reader.read(body).plan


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
    """Return a call's number of sampler steps, and its batch key. Only calls with equal keys can run in one batch.

    A call that does not sample, such as a VAE's, gives (1, None).
    """
    match call:
        case Denoise() | DenoiseAudio() | Refine():
            return max(call.sampling.num_inference_steps, 1), (type(call), call.video)
        case Sample():
            return max(call.steps, 1), (type(call), call.video)
        case Pause():  # makes a draft: it runs only the first `steps` sampler steps of the inner call
            return call.steps, sampling_of(call.call)[1]
        case _:
            return 1, None


def graphs_of(traffic: Traffic, families: Mapping[str, Family]) -> tuple[TaskGraph, ...]:
    """Return a graph for each class of requests: its plan's steps, with their compute and their inputs.

    Raises InvalidRequestError as `plans_of` does.
    """
    return tuple(map(task_graph_of, plans_of(traffic, families)))
