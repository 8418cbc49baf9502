"""Send a request that harms the denoiser among ten others, and report the outcome of each.

The workers of the running graph must have imported `MODULE`.
"""

from collections import Counter

from sqlalchemy import select

from deployments.config.settings import ApiArgs
from deployments.jobs.db.database import open_database
from deployments.jobs.tables import jobs
from tests.support.deployments.faults.chaos import await_all, request
from tests.support.graph import TIMEOUT

MODULE = "tests.support.deployments.faults.harmed_denoiser"
NEIGHBOURS = 10


def harm_among_neighbours(graph, steps, *, first_number):
    """Return how the harmful job has ended, how its neighbours have, and the attempts that they have lost."""
    numbers = range(first_number, first_number + NEIGHBOURS + 1)
    bodies = [request(number, num_inference_steps=12) for number in numbers]
    bodies[-1] |= {"num_inference_steps": steps, "priority": 100}  # so that it comes while the others are there
    with graph.client() as client:
        ids = [client.post("/v1/videos", json=body).raise_for_status().json()["id"] for body in bodies]
    videos = await_all(graph, ids, patience=2 * TIMEOUT)
    harmful = videos.pop(ids[-1])
    lost = _attempts_lost(graph)
    return {
        "harmful": (harmful["error"] or {}).get("code", harmful["status"]),
        "its_attempts_lost": lost[ids[-1]],
        "neighbours": dict(Counter(video["status"] for video in videos.values())),
        "most_attempts_lost": max(lost[video_id] for video_id in videos),
    }


def _attempts_lost(graph):
    database = open_database(ApiArgs.model_validate(graph.config["applications"][-1]["args"]).database_url)
    with database.read() as connection:
        lost = dict(connection.execute(select(jobs.c.id, jobs.c.lost)).all())
    database.close()
    return lost
