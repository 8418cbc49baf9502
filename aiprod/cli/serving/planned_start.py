"""Plan this machine's GPU layout for `aiprod serve MODEL`, and write it as a Serve config.

A rehearsal, a dry run of a video without weights, gives each stage's time and memory. The server's start waits for the rehearsal
only if its result can change the layout. Otherwise the layout is planned from the weights' sizes, and the rehearsal runs meanwhile.
"""

import threading
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from dataclasses import asdict
from functools import partial
from pathlib import Path
from typing import Any

from aiprod.capacity.gpus import GPUKind
from aiprod.capacity.layouts.costs import Costs
from aiprod.capacity.layouts.report import figures_of, lines_of
from aiprod.capacity.layouts.variants import costs_of, estimate_work, make_family_for_layout
from aiprod.capacity.memory.host_memory import ram_for_weights
from aiprod.capacity.slo import parse_slo
from aiprod.cli.exits import warn
from aiprod.cli.serving import generated_config
from aiprod.cli.serving.rehearsal_process import COSTS, FAILURE, start_rehearsal, typical_requests
from aiprod.cli.serving.server_setup import ServerError
from aiprod_components.errors import InvalidRequestError

MAX_WORKING_BYTES = 20e9  # assumed upper bound of the GPU memory, beyond the weights, that a stage needs for a default video


@contextmanager
def planned_config(
    models: Sequence[Mapping[str, Any]],
    path: Path,
    *,
    request: Mapping[str, Any],
    pools: bool,
    api_args: Mapping[str, Any],
    say: Callable[[str], None],
    slo: str | None = None,
) -> Iterator[None]:
    """Write a config to `path`, and print its layout and expected performance with `say`.

    If the server's start does not wait for the rehearsal, a thread prints the performance later, during the `with` block.

    - `models`: the `args` of each family, as the config will have them.
    - `request`: the fields of the typical request, for which the layout is planned.
    - `slo`: the latency goal for that request.
    - `pools`: whether each stage gets its own deployment.
    - `api_args`: the API's settings. They are written too, so that a saved config keeps its authentication and moderation.

    Raises AiprodError and ServerError.
    """
    goal = None if slo is None else parse_slo(slo)
    families = [make_family_for_layout(args) for args in models]
    names = ", ".join(family.name for family in families)
    if request:
        from aiprod.capacity.layouts.workload import plan_requests

        plan_requests(typical_requests(models, request), families)  # validates the request before the rehearsal's process starts
    remote = [family.name for family in families if not family.architecture.computes_here]
    is_remote = len(remote) == len(families)
    gpus = [] if is_remote else generated_config.find_gpus()
    if not gpus and goal is not None:
        reason = "runs on another server" if is_remote else "finds no GPU here"
        raise InvalidRequestError(f"--slo {slo} plans GPUs, and {names} {reason}; leave it out", field="slo")
    if not gpus:
        generated = generated_config.make_cpu_config(*models)
        generated.with_api_args(api_args).write(path)
        say(generated.summary)
        yield
        return

    if remote:
        problem = f"{remote[0]} runs on another server, and has no place in a layout of GPUs"
        raise InvalidRequestError(f"{problem}; --save a config for the others, and add it there", field="model")
    used_gpus = generated_config.gpus_to_use(gpus)
    models = list(models)
    for number, family in enumerate(families):
        if precision := generated_config.precision_for(used_gpus, family, models[number]):
            say(f"the {used_gpus[0].name} has no bfloat16, so {family.name} gets precision: float32")
            models[number] = {**models[number], **precision}
    smallest = min(used_gpus, key=lambda gpu: gpu.memory_gb)
    estimate = costs_of([estimate_work(args, smallest) for args in models], source=None)
    uses_float32 = any(args.get("precision") == "float32" for args in models)  # the estimate counts two bytes for a weight
    waits_for_rehearsal = pools or bool(request) or goal is not None or uses_float32 or needs_rehearsal(estimate, used_gpus)
    make = partial(generated_config.make_config, gpus=gpus, ram=ram_for_weights(), pools=pools, goal=goal)
    if unrehearsed := next((family.name for family in families if family.architecture.is_placed_by_weights), None):
        if request or goal is not None:
            option = "--request" if request else "--slo"
            raise ServerError(f"{option} needs a rehearsal, and {unrehearsed} takes the generic path, which has none; leave it out")
        generated = make(estimate)
        generated.with_api_args(api_args).write(path)
        say(f"{generated.summary}; planned by the sizes of the weights")
        yield
        return
    question = {"families": models, "gpus": [asdict(gpu) for gpu in used_gpus], "request": request, "with_ranks": goal is not None}
    ended = threading.Event()
    with start_rehearsal(COSTS, question, is_urgent=waits_for_rehearsal) as findings:

        def rehearsed() -> Costs:
            found = findings()
            if found and FAILURE not in found:
                return Costs.model_validate(found)
            reason = found.get(FAILURE, "its process gave no answer; `aiprod fit` repeats it")
            problem = f"the rehearsal of {names} failed ({reason})"
            if request or goal is not None:
                raise ServerError(f"{problem}; leave {'--request' if request else '--slo'} out to plan by the weights alone")
            if not ended.is_set():  # the end of the block kills the child
                warn(f"warning: {problem}; the layout is planned by the weights alone")
            return estimate

        def tell_figures() -> None:
            with suppress(ServerError):  # the check of memory warns of that
                later = make(rehearsed())
                is_served = later.config["applications"][0] == generated.config["applications"][0]
                if is_served and later.choice is not None and later.choice.times_source:
                    say("\n".join(figures_of(later.choice)))

        generated = make(rehearsed() if waits_for_rehearsal else estimate)
        generated.with_api_args(api_args).write(path)
        if waits_for_rehearsal and generated.choice is not None:
            say("\n".join(lines_of(generated.choice)))
        else:
            say(generated.summary)
            threading.Thread(target=tell_figures, daemon=True).start()
        try:
            yield
        finally:
            ended.set()


def needs_rehearsal(estimate: Costs, gpus: Sequence[GPUKind]) -> bool:
    """Return whether the layout depends on the stages' times, or on the memory that the default video needs.

    Equal GPUs that each hold the whole model get shared processes anyway. So does a single GPU that can hold each stage.
    """
    if len(set(gpus)) > 1 or len(estimate.models) != 1:
        return True
    plain, *savings = estimate.models[0].variants
    weights = [cost.weight_bytes for cost in plain.stages.values()]
    held = sum(weights) if len(gpus) > 1 else max(weights)
    return not gpus[0].fits(held + (MAX_WORKING_BYTES if savings else 0))
