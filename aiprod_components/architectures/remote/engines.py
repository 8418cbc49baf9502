"""List the inference servers, such as vLLM-Omni, that AIPROD can send a request to, and how they differ.

Each of them takes a request at `POST /v1/videos`, and responds with the ID of a job on that server. `GET /v1/videos/ID` returns
the job's status, `GET /v1/videos/ID/content` returns its file, and `DELETE /v1/videos/ID` ends the job.
The servers' synchronous routes are not used, since a broken connection would lose the video.
"""

from collections.abc import Mapping
from dataclasses import dataclass, field


@dataclass(frozen=True)
class Engine:
    """A kind of remote server.

    - `image_field`: the name of the request field that takes the first frame's file.
    - `constant_fields`: fields that every request must have.
    - `swaps_results`: when two jobs run at the same time, the server may give one the other's video (see `overlaps.py`).
    - `uploads`: the server may move a finished file into a bucket, and then reports its address as the job's `url`.
    - `ends_on_error`: the server's process exits on any error in the model, even an unsupported width or height.
    """

    title: str
    version: str  # the server's version or commit that this entry describes
    image_field: str = "input_reference"
    constant_fields: Mapping[str, str] = field(default_factory=dict[str, str])
    swaps_results: bool = False
    needs_form: bool = False  # the server accepts only form data, not JSON
    uploads: bool = False
    ends_on_error: bool = False
    size_multiple: int = 8  # width and height are rounded to a multiple of this; every VAE needs at least 8


ENGINES: dict[str, Engine] = {
    "vllm-omni": Engine("vLLM-Omni", "0.30.0", needs_form=True),
    "sglang": Engine("SGLang-Diffusion", "1.0.1", uploads=True, size_multiple=16),
    # FastVideo swaps results because it runs each job in a thread, and all threads read from one pipe without a lock.
    "fastvideo": Engine("FastVideo", "0.2.1", swaps_results=True, ends_on_error=True, size_multiple=16),
    # The version of TensorRT-LLM is a commit of its main branch.
    "tensorrt-llm": Engine("TensorRT-LLM", "0de3561", image_field="image_reference", constant_fields={"format": "mp4"}),
}
