"""diffusers' Wan pipeline behind FastAPI, with three routes of OpenAI's Videos API. It makes one video at a time, in their order.

python -m benchmarks.rivals.plain FOLDER PORT
"""

import sys
from concurrent.futures import Future, ThreadPoolExecutor
from typing import Any

import diffusers
import torch
import uvicorn
from fastapi import FastAPI, Response

from aiprod_components.media.encode import encode_chunks

FRAME_RATE = 16


def app(folder: str) -> FastAPI:
    library: Any = diffusers
    pipeline = library.WanPipeline.from_pretrained(folder)
    pipeline.set_progress_bar_config(disable=True)
    api, one_at_a_time, videos = FastAPI(), ThreadPoolExecutor(1), list[Future[bytes]]()

    def make(size: str, seed: int, **fields: Any) -> bytes:
        width, height = map(int, size.split("x"))
        frames = pipeline(width=width, height=height, generator=torch.Generator().manual_seed(seed), **fields).frames
        return encode_chunks([torch.as_tensor((frames * 255).round().astype("uint8"))], frame_rate=FRAME_RATE)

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
