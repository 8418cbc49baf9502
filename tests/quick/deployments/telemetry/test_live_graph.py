"""`GET /v1/graph`: the load of stages and pools, and which stage is the bottleneck."""

import pytest
from pydantic import TypeAdapter

from deployments.dispatcher import stage_load
from deployments.jobs.gauges import QueueSnapshot, zero_job_counts
from deployments.service.reports import live_graph
from deployments.service.reports.timelines import Timeline
from tests.support.deployments.api.asking import eventually
from tests.support.deployments.telemetry.graphs import STAGES, load, three_models
from tests.support.whole_server import SHORT, whole_server


def bottlenecks(graph):
    models = graph["families"].items()
    return {name: model["bottleneck"] for name, model in models if model["bottleneck"]}


def stage_of(graph, model, name):
    return next(stage for stage in graph["families"][model]["stages"] if stage["name"] == name)


@pytest.mark.parametrize(
    ("denoiser", "decoder", "found"),
    [
        (load(20, running=1, waits=[0.01]), load(10, queued=1), None),
        (load(420, running=7, waits=[0] * 7), load(9, waits=[0]), "denoiser"),
        (load(400, running=7, waits=[2] * 7), load(60, queued=9, waits=[50] * 9), "vae_decoder"),
        (load(5, running=7, queued=9, waits=[2] * 9), load(), "denoiser"),
        (load(420, waits=[90]), load(9, waits=[0]), None),
        (load(9, waits=[200]), load(queued=2, waits=[3, 3]), "vae_decoder"),
    ],
    ids=["light load", "saturated", "seven wait for one", "a burst begins", "it is over", "after a cold start"],
)
def test_the_bottleneck_is_the_stage_that_holds_jobs_up_now(denoiser, decoder, found):
    activity = {"wan-5b": {"denoiser": denoiser, "vae_decoder": decoder}}
    graph = three_models(activity, replicas={"wan-5b.denoiser": 7})
    assert graph["families"]["wan-5b"]["bottleneck"] == found


def test_a_shared_pool_adds_up_its_models_and_dispatchers_but_not_its_replicas():
    one = {"wan-5b": {"text_encoder": load(90, running=2, waits=[0.2])}}
    other = {"wan-14b": {"text_encoder": load(30, queued=1, waits=[0.6] * 3)}}
    graph = three_models(one, other, replicas={"umt5.stages": 2})
    pool = graph["pools"]["umt5.stages"]
    assert (pool["replicas"], pool["busy"], pool["wait_seconds"]) == (2, 1.0, 0.5)
    assert stage_of(graph, "wan-14b", "text_encoder")["busy"] == 0.25
    assert bottlenecks(graph) == {"wan-5b": "text_encoder", "wan-14b": "text_encoder"}


def test_in_a_shared_process_the_stage_that_takes_the_time_is_named():
    stages = {"text_encoder": load(2, queued=6, waits=[30] * 6), "denoiser": load(55, running=1)}
    assert bottlenecks(three_models({"flux": stages})) == {"flux": "denoiser"}


def test_a_stage_feeds_the_stages_that_any_dispatcher_has_seen():
    one = {"flux": {"vae_decoder": {"feeds": [("wan-5b", "vae_encoder"), ("flux", "moderator")]}}}
    other = {"flux": {"vae_decoder": {"feeds": [("flux", "moderator")]}}}
    feeds = stage_of(three_models(one, other), "flux", "vae_decoder")["feeds"]
    assert feeds == ["moderator", "wan-5b.vae_encoder"]


def test_a_pool_that_has_just_shrunk_is_no_more_than_busy():
    graph = three_models({"wan-5b": {"denoiser": load(200)}})
    assert stage_of(graph, "wan-5b", "denoiser")["busy"] == 1


def test_a_pool_without_a_node_says_why_and_one_at_zero_is_asleep():
    graph = three_models(
        replicas={"wan-5b.denoiser": 0},
        unplaced={"pictures.stages": "no node has a GPU"},
        unclaimed={f"flux.{stage}": 3 for stage in STAGES},
    )
    pool = graph["pools"]["pictures.stages"]
    assert (pool["state"], pool["reason"], pool["queued"]) == ("down", "no node has a GPU", 3)
    assert graph["pools"]["wan-5b.denoiser"]["state"] == "asleep"
    assert list(bottlenecks(graph)) == ["flux"]


def test_a_removed_model_is_listed_while_its_jobs_wait():
    graph = three_models(flow=QueueSnapshot({"gone": zero_job_counts() | {"queued": 2}}, is_paused=False))
    gone = graph["families"]["gone"]
    assert (gone["status"], gone["jobs"]["queued"], "fault" in gone) == ("ABSENT", 2, True)


def test_a_real_server_shows_a_held_step_in_its_graph_and_timeline(tmp_path, monkeypatch):
    monkeypatch.setattr(stage_load, "MIN_COUNTED_WAIT_SECONDS", 0.05)
    monkeypatch.setattr(live_graph, "LONG_WAIT_SECONDS", 0.05)
    with whole_server(tmp_path) as server:

        def read(path="/v1/graph", kind=live_graph.TenantGraph):
            return TypeAdapter(kind).validate_json(server.http.get(path).content, extra="forbid")

        server.make(SHORT | {"seed": 4})  # which loads the stages
        server.held.add("draft")
        video = server.ask(SHORT)
        eventually(lambda: bottlenecks(read()) == {"miniature": "denoiser"})
        held = read(f"/v1/timelines/{video}", Timeline)["steps"][-1]
        assert (held["step"], held["state"]) == ("draft", "waiting")
        server.held.clear()
        server.ended(video)
        graph = read()
        steps = {step["step"]: step for step in read(f"/v1/timelines/{video}", Timeline)["steps"]}
    assert bottlenecks(graph) == {}
    assert graph["families"]["miniature"]["jobs"] == zero_job_counts() | {"completed": 2}
    assert "denoiser" in stage_of(graph, "miniature", "text_encoder")["feeds"]
    assert stage_of(graph, "miniature", "vae_encoder")["feeds"] == [], "no job had a picture"
    assert stage_of(graph, "miniature", "vae_decoder")["feeds"] == []
    denoiser = stage_of(graph, "miniature", "denoiser")
    assert denoiser["wait_seconds"] >= steps["draft"]["waited_seconds"] / 2 - 0.001, "a rounded mean of two"
    assert steps["video"]["at_seconds"] > steps["draft"]["at_seconds"] + held["waited_seconds"]
