"""`aiprod doctor --gpu` for a null GPU: its checking process gets the GPU's small numbers, and trusts its products in float8.

python -m tests.support.client.null_gpu_checker REPORT ONLY [MODEL REQUEST]
"""

import json
import sys
from pathlib import Path

from aiprod.cli.gpu_check import check_gpus
from aiprod.cli.gpu_check.named_model import NamedModel
from aiprod.cli.models.named_models import family_args


def make_checker(*arguments):
    import torch

    from aiprod.cli.gpu_check import checks, gpu_speeds
    from aiprod_components.kernels import float8
    from testbed.null_gpu.numbers import Numbers

    gpu_speeds.supports_fp8_matmul = float8.supports_fp8_matmul = lambda device: torch.cuda.get_device_capability() >= (8, 9)
    Numbers().__enter__()
    return checks.Checker(*arguments)


if __name__ == "__main__":
    report, only, *named = sys.argv[1:]
    model = NamedModel(family_args(named[0], None), json.loads(named[1])) if named else None
    checker = "tests.support.client.null_gpu_checker:make_checker"
    check_gpus(Path(report), only=only, show=lambda line: sys.stdout.write(f"{line}\n"), model=model, checker=checker)
