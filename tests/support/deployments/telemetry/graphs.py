"""Graphs of made-up clusters, described by the real code."""

from deployments.head.survey import Survey
from deployments.jobs.gauges import QueueSnapshot
from deployments.service.reports.live_graph import Observed, describe_graph

STAGES = ("text_encoder", "vae_encoder", "denoiser", "vae_decoder")
MODELS = ("wan-5b", "wan-14b", "flux")
# Both Wans use one pool of text encoders, and all of flux is in a shared process.
SHARED_APPS = {
    "wan-5b.text_encoder": "umt5",
    "wan-14b.text_encoder": "umt5",
    **{f"flux.{stage}": "pictures" for stage in STAGES},
}


def load(busy=0.0, *, running=0, queued=0, waits=()):
    """A stage's activity. It was `busy` for so many seconds of the last minute."""
    return {
        "busy_seconds": busy,
        "running": running,
        "queued": queued,
        "waits": len(waits),
        "waited_seconds": sum(waits),
    }


def three_models(*activities, replicas=None, unplaced=None, **observed):
    """Each pool has one replica unless `replicas` says otherwise. Each dispatcher has an activity."""
    places = (f"{model}.{stage}" for model in MODELS for stage in STAGES)
    counts = dict.fromkeys(map(Survey(shared_apps=SHARED_APPS).deployment_of, places), 1)
    counts |= (replicas or {}) | dict.fromkeys(unplaced or (), 0)
    survey = Survey(
        applications=dict.fromkeys(MODELS, "RUNNING"),
        replicas=counts,
        unplaced=unplaced or {},
        serving=frozenset(counts.keys() - set(unplaced or ())),
        shared_apps=SHARED_APPS,
    )
    usual = {
        "stages": dict.fromkeys(MODELS, STAGES),
        "load_errors": {},
        "weights": {},
        "unclaimed": {},
        "flow": QueueSnapshot({}, is_paused=False),
    }
    return describe_graph(Observed(survey=survey, activities=activities, **usual | observed))
