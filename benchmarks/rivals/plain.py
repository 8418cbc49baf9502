"""diffusers' Wan pipeline behind FastAPI, with three routes of OpenAI's Videos API. It makes one video at a time, in their order.

python -m benchmarks.rivals.plain FOLDER PORT
"""

import sys
from concurrent.futures import Future, ThreadPoolExecutor
from pathlib import Path
from typing import Any

import diffusers
import numpy as np
import torch
import uvicorn
from fastapi import FastAPI, Response
from jaxtyping import UInt8

from aiprod_components.media.output.encode import encode_chunks

FRAME_RATE = 16


def load_pipeline(folder: Path | str) -> Any:
    library: Any = diffusers
    pipeline = library.WanPipeline.from_pretrained(folder)
    pipeline.set_progress_bar_config(disable=True)
    return pipeline


def make_frames(pipeline: Any, *, size: str, seed: int, **fields: Any) -> UInt8[np.ndarray, "T H W 3"]:
    """Return the frames of a request, before any codec."""
    width, height = map(int, size.split("x"))
    (frames,) = pipeline(width=width, height=height, generator=torch.Generator().manual_seed(seed), **fields).frames
    return (frames * 255).round().astype("uint8")


def app(folder: str) -> FastAPI:
    pipeline = load_pipeline(folder)
    api = FastAPI()
    one_at_a_time = ThreadPoolExecutor(1)
    videos: list[Future[bytes]] = []

    def make(fps: int = FRAME_RATE, **fields: Any) -> bytes:
        return encode_chunks([torch.as_tensor(make_frames(pipeline, **fields))[None]], frame_rate=fps)

    async def create(fields: dict[str, Any]) -> dict[str, int]:
        videos.append(one_at_a_time.submit(make, **fields))
        return {"id": len(videos) - 1}

    async def status(number: int) -> dict[str, str]:
        return {"status": "completed" if videos[number].done() else "in_progress"}

    async def content(number: int) -> Response:
        return Response(videos[number].result(), media_type="video/mp4")

    api.post("/v1/videos")(create)
    api.get("/v1/videos/{number}")(status)
    api.get("/v1/videos/{number}/content")(content)
    return api


if __name__ == "__main__":
    uvicorn.run(app(sys.argv[1]), port=int(sys.argv[2]), log_level="warning")
