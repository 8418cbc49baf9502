"""Read the GPU speeds that `aiprod doctor --gpu` has measured. Its JSON report holds them under the key "card"."""

import math
from pathlib import Path
from typing import Literal

from pydantic import BaseModel, ConfigDict, Field, ValidationError

from aiprod_components.errors import InvalidRequestError
from aiprod_components.files.config_files import read_json

Precision = Literal["float8", "16 bits", "tf32", "float32"]  # the precision of a matmul
MEASURE_AGAIN = "run `aiprod doctor --gpu` on the GPU to write a new report"  # the hint in error messages


class MeasuredGPU(BaseModel):
    """The speeds that large kernels reached on one GPU, and the speeds of its host."""

    model_config = ConfigDict(extra="forbid", frozen=True)

    name: str
    memory_gb: float
    has_bfloat16: bool
    products: dict[Precision, float] = Field(description="TFLOP/s of matrix products; precisions that the GPU lacks are missing.")
    attention: dict[str, float] = Field(description="TFLOP/s by backend: default for what torch chooses, cudnn, flash, efficient.")
    convolution: float = Field(description="TFLOP/s in 16 bits.")
    bandwidth: float = Field(description="GB/s that a kernel reads and writes in GPU memory.")
    copy_speed: float = Field(description="GB/s to the GPU from RAM that is not pinned.")
    launch_seconds: float = Field(description="The host's time for one small operation of torch.")


def is_report(text: str) -> bool:
    """Return whether `text` is the path of a JSON report. Users can specify a GPU that way, or as in "H100" or "80GB"."""
    return text.strip().lower().endswith(".json")


def read_report(path: str) -> MeasuredGPU:
    """Return the GPU speeds in a report of `aiprod doctor --gpu`. Raises InvalidRequestError if it has no usable figures."""
    report = read_json(Path(path).expanduser())
    figures = report.get("card") if isinstance(report, dict) else None
    if figures is None:
        problem = f"{path} has no speeds of a GPU: it was made on a CPU, by an older version, or without their check"
        raise InvalidRequestError(f"{problem}; {MEASURE_AGAIN}", field="card")
    try:
        gpu = MeasuredGPU.model_validate(figures)
    except ValidationError as error:
        first_error = error.errors()[0]
        key = ".".join(map(str, ("card", *first_error["loc"])))
        raise InvalidRequestError(f"{path}: {key}: {first_error['msg']}; {MEASURE_AGAIN}", field="card") from error
    for key, figure in _needed_figures(gpu).items():
        if figure is None or not 0 < figure < math.inf:
            raise InvalidRequestError(f"{path}: card.{key} must be above 0, got {figure}; {MEASURE_AGAIN}", field="card")
    return gpu


def _needed_figures(gpu: MeasuredGPU) -> dict[str, float | None]:
    """Return the figures that must be positive, by their path in the report. A required figure that is missing is None."""
    products = {"16 bits": None, "float32": None, **gpu.products}
    return {
        **gpu.model_dump(include={"memory_gb", "convolution", "bandwidth", "copy_speed", "launch_seconds"}),
        **{f"products.{numbers}": speed for numbers, speed in products.items()},
        **{f"attention.{backend}": speed for backend, speed in gpu.attention.items()},
    }
