"""How other servers take requests for videos at `POST /v1/videos`, each as one version has it.

All of them answer with a job: `GET /v1/videos/ID` has its status, `GET /v1/videos/ID/content` its file, and `DELETE /v1/videos/ID` ends it.
Their synchronous routes are not used, since a broken connection would lose the video.
"""

from collections.abc import Mapping
from dataclasses import dataclass, field


@dataclass(frozen=True)
class Engine:
    """A kind of server: the field of the first frame's file, and the fields that every request has.

    One that `swaps_results` can hand a job the video of another that runs at the same time (`overlaps.py`).
    One that `uploads` may move a finished file into a bucket, and then names it as the job's `url`.
    One that `ends_on_error` ends its process when its model raises, also for sides that are no multiple of what the model needs.
    """

    title: str
    version: str
    picture: str = "input_reference"
    always: Mapping[str, str] = field(default_factory=dict[str, str])
    swaps_results: bool = False
    needs_form: bool = False  # it reads no JSON
    uploads: bool = False
    ends_on_error: bool = False
    size_multiple: int = 8  # which every VAE can divide


ENGINES: dict[str, Engine] = {
    "vllm-omni": Engine("vLLM-Omni", "0.30.0", needs_form=True),
    "sglang": Engine("SGLang-Diffusion", "1.0.1", uploads=True, size_multiple=16),
    # Each job has a thread, and all read one pipe without a lock.
    "fastvideo": Engine("FastVideo", "0.2.1", swaps_results=True, ends_on_error=True, size_multiple=16),
    "tensorrt-llm": Engine("TensorRT-LLM", "0de3561", picture="image_reference", always={"format": "mp4"}),  # a commit of its main branch
}
