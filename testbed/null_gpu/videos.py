"""Make videos on the null GPU through the API, the dispatcher and a shared replica, and print a line of JSON for each.

    python -m testbed.null_gpu --card 4090 -m testbed.null_gpu.videos '{"weights": "FOLDER"}' '{}' '{"picture": true}'

The first argument has the model's args, and each further one a request. `picture` gives it a grey first frame.
"""

import base64
import json
import logging
import sys
import tempfile
from collections.abc import Callable
from dataclasses import asdict
from pathlib import Path
from typing import Any
from unittest.mock import patch

import torch

from aiprod.capacity.sample_requests import grey_image
from aiprod_components.architectures import make_family
from aiprod_components.families.base import Family
from deployments.replica import replica
from deployments.replica.gpu.device import set_up_torch
from deployments.replica.gpu.residency import GPU
from deployments.replica.gpu.weight_groups import count_bytes, find_weights
from testbed.null_gpu.ledger import read_ledger
from testbed.servers.one_process import OneProcess, Replicas


class WatchedGPU(GPU):
    """A card without neighbours, as Ray gives a whole one. `peaks` has the most bytes that each stage has needed, with its weights."""

    def __init__(self, device: torch.device, **_: Any) -> None:
        super().__init__(device)
        self.peaks: dict[str, int] = {}
        self._weights: dict[str, int] = {}
        self._watched: dict[str, Callable[[], Any]] = {}

    def add(self, stage_id: str, stage: Callable[[], Any]) -> None:
        super().add(stage_id, stage)
        self._watched[stage_id] = stage

    def run(self, stage_id: str, work: Callable[[], Any], **how: Any) -> Any:
        def watched() -> Any:
            if stage_id not in self._weights:  # before its first call, which may leave a LoRA there
                self._weights[stage_id] = count_bytes(find_weights(self._watched[stage_id](), torch.device("cuda")).storages)
            before = torch.cuda.memory_allocated()
            made = work()
            peak = self._weights[stage_id] + torch.cuda.max_memory_allocated() - before
            stage = stage_id.rpartition(".")[2]
            self.peaks[stage] = max(self.peaks.get(stage, 0), peak)
            return made

        return super().run(stage_id, watched if "call" in how else work, **how)


def make_videos(family: Family, requests: list[dict[str, Any]], folder: Path) -> None:
    gpu = WatchedGPU(torch.device("cuda", 0))
    with patch.object(replica, "GPU", return_value=gpu):
        server = OneProcess(folder, Replicas(family, shared=True))
    for number, request in enumerate(requests):
        body = {"prompt": f"a red ball {number}", "seed": number, **request}
        if body.pop("picture", False):
            body["input_reference"] = {"image_url": f"data:image/png;base64,{base64.b64encode(grey_image(family)).decode()}"}
        gpu.peaks.clear()
        video = server.make(body)
        line = {"status": video["status"], "error": video.get("error"), "stages": gpu.peaks, **asdict(read_ledger())}
        sys.stdout.write(f"{json.dumps(line)}\n")
        sys.stdout.flush()


def main() -> None:
    args, *requests = map(json.loads, sys.argv[1:])
    logging.basicConfig(level=logging.WARNING)
    set_up_torch()
    torch.cuda.init()
    with tempfile.TemporaryDirectory() as folder:
        make_videos(make_family(args.pop("name", "model"), **args), requests, Path(folder))


if __name__ == "__main__":
    main()
