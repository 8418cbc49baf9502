"""Derive the workload that a layout is sized for: which requests arrive, and how often.

The source is a list of typical requests, a traffic file (which describes arrivals over time), or a server's
finished jobs.
"""

from collections import Counter, defaultdict
from collections.abc import Callable, Collection, Mapping, Sequence
from dataclasses import dataclass, replace
from typing import Any

from aiprod.capacity.calibration import COMPLETED_STATUS, Receipt
from aiprod.capacity.gpus import GPUKind
from aiprod.capacity.layouts.costs import CallCost, RunMode
from aiprod.capacity.layouts.layout import StageId
from aiprod.capacity.layouts.variants import ModelWork, StageWork
from aiprod.capacity.sample_requests import PROMPT, grey_image
from aiprod.capacity.timing.times import Times
from aiprod.capacity.traffic import Traffic
from aiprod_components.errors import InvalidRequestError
from aiprod_components.families.base import Family
from aiprod_components.pipelines import REQUIRED_MEDIA
from aiprod_components.plan import split_stage_id
from deployments.jobs.work import task_graph_of
from deployments.service.parsing.body import Body
from deployments.service.parsing.planned_request import RENAMED, PlannedRequest
from deployments.service.parsing.request_reader import RequestReader

TypicalRequest = tuple[Mapping[str, Any], float]  # a request's body without its prompt, and its relative frequency
Job = Mapping[str, Any]  # a job as the API returns it


@dataclass
class StageSeconds:
    """A stage's measured seconds on the GPU and on the host, for an average video of the traffic."""

    gpu: float = 0.0
    host: float = 0.0


def plan_requests(
    requests: Sequence[TypicalRequest],
    families: Sequence[Family],
) -> list[tuple[PlannedRequest, float]]:
    """Plan requests as the server would, and return each with its fraction of the traffic.

    If `requests` is empty, all models make their default video equally often. A request without a `model` goes to
    the first family. A model that gets no request is added with its default video and a fraction of 0, so that
    its memory is still planned. Raises InvalidRequestError.
    """
    names = [family.name for family in families]
    repeated = next((name for name in names if names.count(name) > 1), None)
    if repeated:
        raise InvalidRequestError(f"model {repeated} is named twice; name it once", field="model")
    reader = RequestReader(dict(zip(names, families, strict=True)))
    requests = requests or [({"model": name}, 1.0) for name in names]
    total = sum(weight for _, weight in requests)
    planned = [(_plan({"model": names[0], **body}, reader), weight / total) for body, weight in requests]
    requested = {each.family.name for each, _ in planned}
    return planned + [(_plan({"model": name}, reader), 0.0) for name in names if name not in requested]


def _plan(body: Mapping[str, Any], reader: RequestReader) -> PlannedRequest:
    """Plan one request, with a sample prompt, and with a grey image for each required image that the body lacks."""
    files: dict[str, bytes] = {}
    family_name = str(body["model"]).partition("/")[0]  # `model` may be FAMILY/PIPELINE
    if family := reader.families.get(family_name):
        needed = [RENAMED.get(name, name) for name in family.required_fields]  # the required fields, as the API names them
        files = {name: grey_image(family) for name in needed if name not in body}
    if "reference_images" in files:  # this field is a list, whose entries refer to uploaded files by name
        body = {**body, "reference_images": [{"file": "reference_images"}]}
    return reader.read(Body({"prompt": PROMPT, **body}, files, is_json=True))


def requests_of_traffic(traffic: Traffic) -> list[TypicalRequest]:
    """Return each distinct request with its number of arrivals. Raises InvalidRequestError if nothing arrives."""
    arrivals = Counter[int](traffic.arrival_table().class_index.tolist())
    if not arrivals:
        problem = f"traffic: no request arrives within its {traffic.seconds:g} seconds"
        raise InvalidRequestError(f"{problem}; make it longer", field="seconds")
    bodies = [each.request for each in traffic.classes]
    counts = Counter[int]()
    for number, body in enumerate(bodies):
        counts[bodies.index(body)] += arrivals[number]
    return [(bodies[number], count) for number, count in counts.items()]


def finished_jobs(jobs: Sequence[Job], models: Collection[str]) -> list[Job]:
    """Return the models' jobs that have receipts. Raises InvalidRequestError if there are none."""
    done = [job for job in jobs if job.get("status") == COMPLETED_STATUS and job.get("stages")]
    own = [job for job in done if _model_of(job) in models]
    if not own:
        problem = f"server: none of its {len(jobs)} videos is a finished one of {', '.join(models)}"
        raise InvalidRequestError(f"{problem}; name its models with --config", field="server")
    return own


def requests_of_jobs(jobs: Sequence[Job]) -> list[TypicalRequest]:
    """Return a request like each model's costliest job, which sizes its memory."""
    requests: list[TypicalRequest] = []
    for model, count in Counter(map(_model_of, jobs)).items():
        own = [job for job in jobs if _model_of(job) == model and job.get("pipeline") not in REQUIRED_MEDIA]
        costliest: Job = max(own, key=lambda job: job.get("cost") or 0, default={})
        body = {name: costliest[name] for name in ("pipeline", "size", "num_frames") if costliest.get(name)}
        requests.append(({"model": model, **body}, count))
    return requests


def _model_of(job: Job) -> str:
    return job["model"].partition("/")[0]


def seconds_of_jobs(jobs: Sequence[Job]) -> dict[StageId, StageSeconds]:
    """Return the mean of the receipts. Steps that were found in the cache count as no work."""
    seconds = defaultdict[StageId, StageSeconds](StageSeconds)
    for job in jobs:
        for receipt in map(Receipt.model_validate, job["stages"]):
            mean = seconds[StageId(*split_stage_id(receipt.stage, family=_model_of(job)))]
            if not receipt.cache_hit:
                mean.gpu += receipt.run_seconds / len(jobs)
                mean.host += receipt.host_seconds / len(jobs)
    return dict(seconds)


def seconds_of_times(
    times: Times,
    requests: Sequence[TypicalRequest],
    families: Sequence[Family],
) -> dict[StageId, StageSeconds]:
    """Return what the requests take in the stages that a file of times has."""
    seconds = defaultdict[StageId, StageSeconds](StageSeconds)
    for planned, fraction in plan_requests(requests, families):
        for task in task_graph_of(planned.plan).tasks:
            if time := times.stages.get(task.family, {}).get(task.stage):
                mean = seconds[StageId(task.family, task.stage)]
                mean.gpu += fraction * time.seconds(task.units)
                mean.host += fraction * time.host_seconds(task.units)
    return dict(seconds)


def with_measured(model: ModelWork, seconds: Mapping[StageId, StageSeconds], gpu: GPUKind) -> ModelWork:
    """Return the model with the seconds that were measured on a GPU. Other GPUs keep their proportion."""
    own = {stage_id.stage: each for stage_id, each in seconds.items() if stage_id.family == model.family.name}
    if "denoiser_2" in own and "denoiser_2" not in model.stages:  # measured with `split`
        first = own.get("denoiser", StageSeconds())
        second = own["denoiser_2"]
        own["denoiser"] = StageSeconds(first.gpu + second.gpu, first.host + second.host)
        model = replace(model, second_denoiser_fraction=second.gpu / (own["denoiser"].gpu or 1))
    stages = dict(model.stages)
    for stage in stages.keys() & own.keys():
        stages[stage] = _corrected(stages[stage], own[stage], gpu)
    means = defaultdict[str, float](float)
    for request in model.requests:
        for call in request.calls:
            if call.family is None:
                means[call.stage] += request.share * call.seconds[gpu.timing_key]

    def scaled(call: CallCost) -> CallCost:
        if call.family is not None or call.stage not in own or not means[call.stage]:
            return call
        part = call.seconds[gpu.timing_key] / means[call.stage]
        return _timed_call(call, gpu, seconds=part * own[call.stage].gpu, host_seconds=part * own[call.stage].host)

    return _with_calls(replace(model, stages=stages), scaled)


def with_times(model: ModelWork, times: Times, gpu: GPUKind) -> ModelWork:
    """Return the model with the time of each call that a file of times has, since its requests may differ."""
    own = times.stages.get(model.family.name, {})

    def timed(call: CallCost) -> CallCost:
        call = call.model_copy(update={"hop": times.hop.of(call.input_bytes)})
        is_split = call.family is None and call.stage == "denoiser" and "denoiser_2" in own.keys() - model.stages.keys()
        if (time := times.stages.get(call.family or model.family.name, {}).get(call.stage)) is None or is_split:
            return call
        call = _timed_call(call, gpu, seconds=time.seconds(call.units), host_seconds=time.host_seconds(call.units))
        return call.model_copy(update={"spread": time.spread})

    return _with_calls(model, timed)


def _timed_call(call: CallCost, gpu: GPUKind, *, seconds: float, host_seconds: float) -> CallCost:
    """Return a call that takes this many seconds on a GPU, also in a batch. Other GPUs keep their proportion."""
    computed = call.seconds[gpu.timing_key]
    scaled = {sheet: seconds * (each / computed if computed else 1) for sheet, each in call.seconds.items()}
    return call.model_copy(update={"seconds": scaled, "batched": {}, "host": host_seconds or call.host})


def _with_calls(model: ModelWork, change: Callable[[CallCost], CallCost]) -> ModelWork:
    requests = (each.model_copy(update={"calls": tuple(map(change, each.calls))}) for each in model.requests)
    return replace(model, requests=tuple(requests))


def _corrected(work: StageWork, measured: StageSeconds, gpu: GPUKind) -> StageWork:
    first = work.ways[0]
    if computed := first.seconds[gpu.timing_key]:
        ways = work.scaled(measured.gpu / computed).ways
    else:
        ways = (RunMode(working=first.working, seconds=dict.fromkeys(first.seconds, measured.gpu)),)
    # A receipt has the time on the clock, in which several cores may have worked.
    return replace(work, ways=ways, host_seconds=max(work.host_seconds, measured.host))
