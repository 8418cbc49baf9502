"""Measure the making of videos and films on the server. A bare video is the stages' own work, in this process."""

from collections.abc import Callable
from functools import cache, partial
from itertools import count
from typing import Any

import psutil
import ray
from ray import serve

from aiprod import Shot, VideoGenerator, VideoSettings
from aiprod.local.generation import read_request
from aiprod.local.model_names import DEFAULT_FAMILY, check_args, resolve_args
from aiprod_client.grpc_client import ask_for
from benchmarks.width.bare_commands import decode, encode
from benchmarks.width.features import CLIENT, GRPC, HANDLE, HTTP, PYTHON, Feature, Pair, Pairs
from benchmarks.width.media import count_frames, distinct_copy, sample_clip
from benchmarks.width.site import PLUGINS, PROMPT, Site
from deployments.config.defaults import API
from deployments.service.parsing.request_reader import RequestReader

FRAMES = (5, 49)
SHOTS = 2
_seeds = count(1)


@cache
def _bare_maker() -> Callable[[str, VideoSettings], bytes]:
    import torch  # here, so that other features start without it

    from aiprod_components.local import LocalStages, run_plan

    family = check_args(resolve_args(DEFAULT_FAMILY, None, {"plugins": PLUGINS})).make()
    reader = RequestReader({family.name: family})
    stages = LocalStages(family, device=torch.device("cpu"))
    return lambda prompt, settings: run_plan(read_request(prompt, settings, reader=reader).plan, stages=stages).data


@cache
def _generator() -> VideoGenerator:
    return VideoGenerator(DEFAULT_FAMILY, plugins=PLUGINS, device="cpu")


def _new_request(frames: int, **more: Any) -> tuple[str, VideoSettings]:
    """Return a request that shares no step with another."""
    seed = next(_seeds)
    return f"{PROMPT} {seed}", VideoSettings(pipeline="distilled", size="64x64", num_frames=frames, seed=seed, more=more)


def _handle(site: Site) -> Any:
    """Join the server's cluster, as a user's program does. The Ray node among the server's processes has its address."""
    if not ray.is_initialized():
        words = (word for process in psutil.Process(site.server.process.pid).children(recursive=True) for word in process.cmdline())
        ray.init(next(word for word in words if word.startswith("--gcs-address=")).partition("=")[2], log_to_driver=False)
        site.stack.callback(ray.shutdown)
    return serve.get_app_handle(API)


def _beside_stages(new_request: Callable[[], tuple[str, VideoSettings]], makers: dict[str, Callable[[str, VideoSettings], bytes]]) -> Pairs:
    def frames_by(make: Callable[[str, VideoSettings], bytes]) -> int:
        return count_frames(make(*new_request()))

    bare = partial(frames_by, _bare_maker())
    return {interface: Pair(partial(frames_by, make), bare) for interface, make in makers.items()}


def video(site: Site, frames: int) -> Pairs:
    handle = _handle(site)
    makers: dict[str, Callable[[str, VideoSettings], bytes]] = {
        HTTP: lambda prompt, settings: site.http.post("/v1/videos/sync", json=settings.body(prompt)).raise_for_status().content,
        GRPC: lambda prompt, settings: b"".join(answer.chunk.data for answer in site.grpc.generate(ask_for(prompt, settings))),
        HANDLE: lambda prompt, settings: handle.generate.remote(prompt, settings).result().data,
        PYTHON: lambda prompt, settings: _generator().generate(prompt, settings).data,
    }
    return _beside_stages(partial(_new_request, frames), makers)


def with_plugin(site: Site, frames: int) -> Pairs:
    new_request = partial(_new_request, frames, frame_multiplier=2)
    return _beside_stages(new_request, {CLIENT: lambda prompt, settings: site.client.generate(prompt, settings).data})


def film(site: Site, frames: int) -> Pairs:
    """Join given videos, so that no model's time hides the film's own."""
    clip = sample_clip(frames // SHOTS)

    def frames_by(generate: Callable[[str, VideoSettings], Any]) -> int:
        settings = VideoSettings(shots=[Shot(video=distinct_copy(clip)) for _ in range(SHOTS)])
        return count_frames(generate("", settings).data)

    bare = lambda: count_frames(encode(decode(*[clip] * SHOTS)))  # noqa: E731
    return {CLIENT: Pair(partial(frames_by, site.client.generate), bare), PYTHON: Pair(partial(frames_by, _generator().generate), bare)}


FEATURES = (
    Feature("video", "frames", FRAMES, video, needs_both_stores=False),
    Feature("video with a plugin", "frames", FRAMES, with_plugin, needs_both_stores=False),
    Feature("film of two given videos", "frames", (12, 120), film, needs_both_stores=False),
)
