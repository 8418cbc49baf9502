"""Call an AIPROD server from Python.

    from aiprod_client import Client, VideoSettings

    with Client("http://127.0.0.1:8000") as client:
        video = client.generate("a big red ball bounces on a navy background", VideoSettings(size="128x128", seed=7))
        Path("ball.mp4").write_bytes(video.data)

`generate` creates a video, waits for it and downloads it; `create`, `wait` and `download` do the same in three steps.
`AsyncClient` has the same methods for asyncio, and `aiprod_client.grpc_client` speaks gRPC.
Every error is an AiprodClientError with a stable `code`.
"""

from aiprod_client.async_client import AsyncClient
from aiprod_client.batches import Batch, BatchResult
from aiprod_client.client import Client
from aiprod_client.errors import (
    AiprodClientError,
    NoAnswerError,
    VideoCancelledError,
    VideoFailedError,
    VideoTimeoutError,
    WebhookVerificationError,
)
from aiprod_client.many import Result
from aiprod_client.operator_api import JobFilter
from aiprod_client.retries import Retries
from aiprod_client.settings import Keyframe, Shot, VideoSettings
from aiprod_client.video import (
    AppliedLora,
    Content,
    Event,
    Finding,
    GeneratedVideo,
    JobError,
    JobProgress,
    PreviewEvent,
    StageReceipt,
    StageTime,
    Verdict,
    VideoEvent,
    VideoJob,
    VideoLinks,
    VideoPage,
)
from aiprod_client.webhooks import verify_webhook

__all__ = [
    "AiprodClientError",
    "AppliedLora",
    "AsyncClient",
    "Batch",
    "BatchResult",
    "Client",
    "Content",
    "Event",
    "Finding",
    "GeneratedVideo",
    "JobError",
    "JobFilter",
    "JobProgress",
    "Keyframe",
    "NoAnswerError",
    "PreviewEvent",
    "Result",
    "Retries",
    "Shot",
    "StageReceipt",
    "StageTime",
    "Verdict",
    "VideoCancelledError",
    "VideoEvent",
    "VideoFailedError",
    "VideoJob",
    "VideoLinks",
    "VideoPage",
    "VideoSettings",
    "VideoTimeoutError",
    "WebhookVerificationError",
    "verify_webhook",
]
