"""Measure the sampler steps that long drafts lose to faults, and compare their frames with those of the same request run alone."""

import json
import time
from collections import Counter
from collections.abc import Mapping
from contextlib import suppress
from dataclasses import dataclass, field, replace
from itertools import count
from typing import Any

import httpx2
import torch

from aiprod_components.architectures import make_family
from aiprod_components.errors import MissingArtifactError
from aiprod_components.local import LocalStages, NoProgress, run_plan
from aiprod_components.media.frames import digest_of
from aiprod_components.plan import Plan, identify
from aiprod_components.tensors import Frames, Latents
from deployments.messages.step_file import from_bytes
from deployments.service.parsing.body import parse_json
from deployments.service.parsing.request_reader import RequestReader
from tests.support.deployments.faults.chaos import Blow, await_all, request, strike
from tests.support.deployments.faults.counting import steps_of, wait_for
from tests.support.graph import THREADS, TIMEOUT, Graph
from tests.support.loopback import LOOPBACK
from tests.support.threads import torch_threads

# Half a minute of work on one core: the state is kept every ten seconds.
LONG = {"num_frames": 33, "size": "128x128", "num_inference_steps": 100, "pipeline": "ti2vid_one_stage"}
LONGER = LONG | {"size": "160x128"}  # of another size, so it shares no sampler step with those
BEYOND = 5  # sampler steps after a kept state, at which `kill_in_draft` strikes
FAMILY = make_family("miniature")
READER, STAGES = RequestReader({FAMILY.name: FAMILY}), LocalStages(FAMILY, device=torch.device("cpu"))
# Latents by the identity of their step: the jobs on both databases are the same.
ALONE: dict[str, Latents] = {}


@dataclass(frozen=True)
class Loss:
    """Sampler steps of a draft that fell back: those of its stored state (0: none), those it had reported, and its next report."""

    kept_after: int
    lost_after: int
    next_report: int


@dataclass
class Drafts:
    """What was seen of long drafts: their losses, and the sampler steps between two kept states."""

    losses: list[Loss] = field(default_factory=list[Loss])
    between_states: list[int] = field(default_factory=list[int])


def watch_drafts(graph: Graph, asked: Mapping[str, Mapping[str, Any]], *, patience: float) -> Drafts:
    """Look at drafts until their jobs end. The server reports every half second, so its counts may be a few steps behind."""
    seen = Drafts()
    live = {video_id: _identity(_plan_of(body)) for video_id, body in asked.items()}
    kept = Counter[str]()
    told = Counter[str]()
    kept_when_told = Counter[str]()
    deadline = time.monotonic() + patience
    while live and time.monotonic() < deadline:
        for identity, done in kept_steps(graph).items():
            if done > kept[identity]:
                seen.between_states.append(done - kept[identity])
            kept[identity] = done
        for video_id, identity in list(live.items()):
            with suppress(httpx2.HTTPError, ValueError):  # an ingress that was killed, or does not answer
                video = httpx2.get(f"{graph.url}/v1/videos/{video_id}", timeout=2, **LOOPBACK).json()
                if video["status"] not in ("queued", "in_progress"):
                    del live[video_id]
                current = video["current"] or {}
                if current.get("stage") == "denoiser" and current["done"] not in (0, told[video_id]):
                    if current["done"] < told[video_id]:
                        seen.losses.append(Loss(kept_when_told[video_id], told[video_id], current["done"]))
                    told[video_id] = current["done"]
                    kept_when_told[video_id] = kept[identity]
        time.sleep(0.25)
    return seen


def kill_in_draft(graph: Graph, *, number: int) -> dict[str, int]:
    """Kill the denoiser of an idle server between two states of a long draft, and count the sampler steps of both its replicas.

    Among other jobs a blow seldom finds a draft so far: short ones overtake it.
    """
    body, before, deadline = request(number, **LONG), steps_of("denoiser"), time.monotonic() + TIMEOUT
    with graph.client() as client:
        video_id = client.post("/v1/videos", json=body).json()["id"]
    while not (kept := max(kept_steps(graph).values(), default=0)) or (taken := steps_of("denoiser") - before) < kept + BEYOND:
        assert time.monotonic() < deadline, "no state of the draft was kept"
        time.sleep(0.05)
    assert strike(Blow("denoiser"))
    assert await_all(graph, [video_id], patience=TIMEOUT)[video_id]["status"] == "completed"
    (levels,) = compare_with_lone(graph, {video_id: body})
    again = taken + steps_of("denoiser") - LONG["num_inference_steps"]
    return {"kept_after": kept, "killed_after": taken, "taken_again": again, "levels_from_the_request_alone": levels}


def overtake_drafts(graph: Graph, *, drafts: int, urgent: int, first_number: int) -> int:
    """Send urgent requests while long drafts are in the denoiser of an idle server. Return how many were completed before all drafts.

    Among blows the order says nothing: an urgent job may wait for a struck stage that no draft needs.
    """
    numbers = count(first_number)
    long_bodies = [request(next(numbers), **LONG) for _ in range(drafts)]
    urgent_bodies = [request(next(numbers), priority=100) for _ in range(urgent - 1)]
    urgent_bodies.append(request(next(numbers), priority=100, **LONGER))  # short ones overtake without a priority too
    with graph.client() as client:
        long_ids = [client.post("/v1/videos", json=body).json()["id"] for body in long_bodies]
        wait_for(client, long_ids[0], stage="denoiser")
        urgent_ids = [client.post("/v1/videos", json=body).json()["id"] for body in urgent_bodies]
    videos = await_all(graph, [*urgent_ids, *long_ids], patience=TIMEOUT)
    assert all(video["status"] == "completed" for video in videos.values()), videos
    first_draft = min(videos[video_id]["completed_at"] for video_id in long_ids)
    return sum(videos[video_id]["completed_at"] < first_draft for video_id in urgent_ids)


def kept_steps(graph: Graph) -> dict[str, int]:
    """Return after how many sampler steps each state in the store was kept, by the identity of its step."""
    steps = dict[str, int]()
    for path in (graph.data / "artifacts/steps").glob("*/*.state"):
        with suppress(FileNotFoundError, MissingArtifactError):  # the draft has ended meanwhile
            steps[path.stem] = from_bytes(path.read_bytes()).open().open(torch.device("cpu"))["done"]
    return steps


@torch_threads(THREADS)
def compare_with_lone(graph: Graph, asked: Mapping[str, Mapping[str, Any]]) -> list[int]:
    """Return by how many of 255 levels pixels of each video differ at most from those of the same request made alone, in this process.

    Frames are compared as they were before x264, which makes more of a difference. They are decoded from the latents that the server keeps.
    """
    differences = list[int]()
    with graph.client() as client:
        for video_id, body in asked.items():
            digest = client.get(f"/v1/videos/{video_id}").json()["frames_sha256"]
            plan, alone = _make_alone(body)
            if digest_of(alone) == digest:
                differences.append(0)
                continue
            (kept,) = (graph.data / "artifacts/steps").glob(f"*/{_identity(plan)}")
            made = _frames(plan, from_bytes(kept.read_bytes()).open())
            assert digest_of(made) == digest, "these are not the video's latents"
            differences.append(_levels_apart(made, alone))
    return differences


@torch_threads(THREADS)
def shows_mix_up(body: Mapping[str, Any], other: Mapping[str, Any], *, tolerance: int) -> bool:
    """Return whether the other request's seed, and its prompt, would each change the frames by more than `tolerance` levels.

    Most small two-stage videos show the ground alone, and would equal their lone ones with the state of another job too.
    """
    _, own = _make_alone(body)
    return all(_levels_apart(own, _make_alone({**body, field: other[field]})[1]) > tolerance for field in ("prompt", "seed"))


def _make_alone(body: Mapping[str, Any]) -> tuple[Plan, Frames]:
    plan = _plan_of(body)
    return plan, _frames(plan, _latents_alone(plan))


def _plan_of(body: Mapping[str, Any]) -> Plan:
    return READER.read(parse_json(json.dumps(body).encode())).plan


def _identity(plan: Plan) -> str:
    """Return the name in the store of the step whose latents are decoded."""
    return identify(plan, fingerprint=FAMILY.fingerprint)[_source(plan)]


def _levels_apart(one: Frames, other: Frames) -> int:
    return int((one.pixels.int() - other.pixels.int()).abs().max())


def _source(plan: Plan) -> str:
    """Return the name of the step whose latents are decoded."""
    return plan.steps[-1].call.clips[0].step


def _latents_alone(plan: Plan) -> Latents:
    source = _source(plan)
    identity = identify(plan, fingerprint="")[source]
    if identity not in ALONE:
        end = [step.name for step in plan.steps].index(source) + 1
        ALONE[identity] = run_plan(replace(plan, steps=plan.steps[:end]), stages=STAGES)
    return ALONE[identity]


@torch.inference_mode()
def _frames(plan: Plan, latents: Latents) -> Frames:
    decoder: Any = STAGES["vae_decoder"]
    call: Any = plan.steps[-1].call
    return Frames(torch.cat(list(decoder.frames(replace(call, clips=(latents,)), NoProgress())), dim=1), call.video.frame_rate)
