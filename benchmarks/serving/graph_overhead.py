"""Compare requests over HTTP with the same plans in one process, and measure the result cache and hops; writes results/graph_overhead.json.

python -m benchmarks.serving.graph_overhead [--num-frames 5 --size 64x64 --steps 2 3 --repeats 1 --megabytes 1 --forms pools]
"""

import argparse
import asyncio
import json
import sys
import time
from collections.abc import Iterator, Sequence
from functools import partial
from itertools import count
from pathlib import Path
from typing import Any

import httpx2
import torch

from aiprod.cli.serving.local_server import Server
from aiprod_components.architectures import make_family
from aiprod_components.devices.cores import usable_cores
from aiprod_components.kernels.freed_memory import keep_freed_memory
from aiprod_components.local import LocalStages, best_device
from aiprod_components.local import run_plan as run_here
from aiprod_components.plan import Plan
from benchmarks.measuring import RESULTS, circumstances, medians, serve_running
from benchmarks.serving.forms import BOTH, compare
from deployments.dispatcher.plan_runner import run_plan
from deployments.service.parsing.body import Body
from deployments.service.parsing.request_reader import RequestReader
from testbed.servers.big_tensors import deploy, make_plan

RESULT = RESULTS / "graph_overhead.json"
# What requests change of the first one, whose steps they find in the cache.
AGAIN: dict[str, dict[str, Any]] = {
    "new": {},
    "with another seed": {"seed": 0},
    "with `double_frame_rate`": {"double_frame_rate": True},
    "the same": {},
}


class OneRequest:
    """Measures warm requests over HTTP and in this process with all cores, in turns: the machine drifts by more than the difference.

    `in_process_alone_seconds` is measured without a server. The result cache is measured on the first server.
    """

    def __init__(self, *, num_frames: int, size: str, steps: Sequence[int]) -> None:
        keep_freed_memory()  # as the stages do
        fields = {"prompt": "a red ball moves right", "seed": 3, "size": size, "num_frames": num_frames}
        self._requests = [{**fields, "num_inference_steps": each} for each in steps]
        family = make_family("miniature")
        reader, self._stages = RequestReader({family.name: family}), LocalStages(family, device=best_device())
        self._plans = [reader.read(Body(fields, is_json=True)).plan for fields in self._requests]
        self._alone = [list[float]() for _ in steps]
        self._result: dict[str, Any] = {"threads": usable_cores(), "seconds_to_ready": {}, "requests": []}

    def _make(self, plan: Plan) -> Any:
        if torch.get_num_threads() != usable_cores():  # another measurement may have chosen fewer
            torch.set_num_threads(usable_cores())
        return run_here(plan, stages=self._stages)

    def alone(self) -> None:
        if not self._alone[0]:
            self._make(self._plans[-1])  # loads the stages
        for plan, seconds in zip(self._plans, self._alone, strict=True):
            began = time.perf_counter()
            self._make(plan)
            seconds.append(time.perf_counter() - began)

    def on(self, server: Server, *, form: str, rounds: int) -> None:
        self._result["repeats"], self._result["seconds_to_ready"][form] = rounds, server.seconds_to_ready
        numbers = count(1)

        def ask(fields: dict[str, Any]) -> httpx2.Response:
            """Change the request, since the server caches results."""
            number = next(numbers)
            body = {**fields, "seed": number, "prompt": f"{fields['prompt']} {number}"}
            return client.post(f"{server.url}/v1/videos/sync", json=body).raise_for_status()

        with httpx2.Client(timeout=None, trust_env=False) as client:
            for fields, plan, alone in zip(self._requests, self._plans, self._alone, strict=True):
                (in_process, _), (over_http, answer) = medians(partial(self._make, plan), partial(ask, fields), repeats=rounds)
                figures = {
                    "form": form,
                    "fields": fields,
                    "in_process_seconds": in_process,
                    "http_seconds": over_http,
                    "http_over_in_process": over_http / in_process,
                    "server_timing": answer.headers["server-timing"],
                    "in_process_alone_seconds": alone,
                }
                self._result["requests"].append(figures)
            if "again" not in self._result:
                self._result["again"] = _measure_again(client, server.url, self._requests[0], repeats=rounds)

    def save(self, out: Path = RESULT, *, hops: Sequence[dict[str, float]] = ()) -> None:
        result = {**circumstances("ray", "torch", "fastapi"), **self._result, "hops": hops}
        out.parent.mkdir(parents=True, exist_ok=True)
        out.write_text(json.dumps(result, indent=2) + "\n")
        for request in self._result["requests"]:
            seconds, ratio, steps = request["http_seconds"], request["http_over_in_process"], request["fields"]["num_inference_steps"]
            sys.stdout.write(f"{request['form']}, {steps} steps: {seconds:.2f} s over HTTP, {ratio:.3f} times in process\n")


def main() -> None:
    options = _options()
    one = OneRequest(num_frames=options.num_frames, size=options.size, steps=options.steps)
    compare([one], forms=options.forms, rounds=options.repeats, patience=options.patience)
    one.save(options.out, hops=_measure_hops(options.megabytes, repeats=options.repeats))


def _options() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--num-frames", type=int, default=33)
    parser.add_argument("--size", default="128x128")
    parser.add_argument("--steps", type=int, nargs="+", default=[30, 8])
    parser.add_argument("--repeats", type=int, default=9)
    parser.add_argument("--forms", default=BOTH)
    parser.add_argument("--megabytes", type=int, nargs="+", default=[1, 16, 128])
    parser.add_argument("--patience", type=float, default=600.0, help="seconds for the graph to get ready")
    parser.add_argument("--out", type=Path, default=RESULT)
    return parser.parse_args()


def _measure_again(client: httpx2.Client, url: str, fields: dict[str, Any], *, repeats: int) -> list[dict[str, Any]]:
    """Measure the requests of AGAIN, with a new prompt in each round."""

    def ask(change: dict[str, Any], rounds: Iterator[int]) -> httpx2.Response:
        body = {**fields, "prompt": f"{fields['prompt']} again {next(rounds)}", **change}
        return client.post(f"{url}/v1/videos/sync", json=body).raise_for_status()

    def found(answer: httpx2.Response) -> list[str]:
        stages = client.get(f"{url}/v1/videos/{answer.headers['x-aiprod-video-id']}").json()["stages"]
        return [receipt["step"] for receipt in stages if receipt["cache_hit"]]

    timed = medians(*(partial(ask, change, count()) for change in AGAIN.values()), repeats=repeats)
    return [{"request": name, "seconds": seconds, "found": found(answer)} for name, (seconds, answer) in zip(AGAIN, timed, strict=True)]


def _measure_hops(sizes: list[int], *, repeats: int) -> list[dict[str, float]]:
    """Measure two stages of which one passes a tensor to the other, by its size."""
    with serve_running(cpus=1):
        handles = deploy()
        return [{"megabytes": size, "seconds": _hop(size, handles=handles, repeats=repeats)} for size in (0, *sizes)]


def _hop(megabytes: int, *, handles: dict[str, Any], repeats: int) -> float:
    plan = make_plan(megabytes)
    ((seconds, _),) = medians(lambda: asyncio.run(run_plan(plan, handles=handles)), repeats=repeats)
    return seconds


if __name__ == "__main__":
    main()
