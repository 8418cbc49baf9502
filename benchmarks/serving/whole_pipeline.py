"""What a team would build without AIPROD's server: the whole pipeline in one process, behind FastAPI or in replicas on Ray Serve."""

import asyncio
import os
import subprocess
import sys
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from typing import Any

import httpx2
import torch
from fastapi import FastAPI, Response

from aiprod_components.architectures import make_family
from aiprod_components.devices.cores import usable_cores
from aiprod_components.kernels.freed_memory import keep_freed_memory
from aiprod_components.local import LocalStages, best_device, run_plan
from aiprod_components.pipelines import parse_request
from benchmarks.measuring import ROOT

ROUTE = "/v1/videos/sync"


class WholePipeline:
    """Makes the mp4 of a request, with the server's stages and its setting of the allocator."""

    def __init__(self, threads: int) -> None:
        keep_freed_memory()
        self._threads, self._family = threads, make_family("miniature")
        self._stages = LocalStages(self._family, device=best_device())

    def __call__(self, fields: dict[str, Any]) -> bytes:
        torch.set_num_threads(self._threads)  # in the thread that computes
        return run_plan(parse_request(fields, family=self._family).plan(self._family), stages=self._stages).data


def app() -> FastAPI:
    """Build an application that makes one video at a time, in their order, with all cores."""
    make, one_at_a_time, api = WholePipeline(usable_cores()), ThreadPoolExecutor(1), FastAPI()

    async def answer(fields: dict[str, Any]) -> Response:
        return Response(await asyncio.wrap_future(one_at_a_time.submit(make, fields)), media_type="video/mp4")

    api.post(ROUTE)(answer)
    return api


@contextmanager
def behind_fastapi(port: int) -> Iterator[str]:
    """Run that application in a process of its own, and give its URL."""
    command = [sys.executable, "-m", "uvicorn", "--factory", f"{__name__}:app", "--port", str(port), "--log-level", "warning"]
    # Alone on the machine, threads that spin are the fastest. That is PyTorch's default, which the server's package changes.
    environment = {name: value for name, value in os.environ.items() if name != "OMP_WAIT_POLICY"}
    url = f"http://127.0.0.1:{port}"
    with subprocess.Popen(command, env=environment, cwd=ROOT) as process:
        try:
            while not _answers(url):
                if process.poll() is not None:
                    raise RuntimeError(f"uvicorn ended with exit code {process.returncode} before it answered")
                time.sleep(0.25)
            yield url
        finally:
            process.terminate()


def _answers(url: str) -> bool:
    with suppress(httpx2.TransportError):
        httpx2.get(url, trust_env=False)
        return True
    return False
