"""How other servers take requests for videos at `POST /v1/videos`, each as read in the source of one version.

All of them answer with a job: `GET /v1/videos/ID` has its status, `GET /v1/videos/ID/content` its file, and `DELETE /v1/videos/ID` ends it.
"""

from collections.abc import Mapping
from dataclasses import dataclass, field


@dataclass(frozen=True)
class Engine:
    """A server's dialect: the field of the first frame's file, and the fields that every request has.

    One that `swaps_results` can hand a job the video of another that runs at the same time (`overlaps.py`).
    """

    title: str
    version: str
    picture: str = "input_reference"
    always: Mapping[str, str] = field(default_factory=dict[str, str])
    swaps_results: bool = False


ENGINES: dict[str, Engine] = {
    "vllm-omni": Engine("vLLM-Omni", "0.30.0"),
    "sglang": Engine("SGLang-Diffusion", "0.5.10.post1"),
    "fastvideo": Engine("FastVideo", "0.2.1", swaps_results=True),  # each job has a thread, and all read one pipe without a lock
    "tensorrt-llm": Engine("TensorRT-LLM", "0de3561", picture="image_reference", always={"format": "mp4"}),  # a commit of its main branch
}
