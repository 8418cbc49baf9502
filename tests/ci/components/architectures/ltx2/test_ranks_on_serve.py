"""A denoiser with two ranks on Ray makes the same drafts as one process, also after a rank was killed."""

import multiprocessing
import time
from concurrent.futures import ProcessPoolExecutor
from typing import Any

import pytest
from ray import serve
from ray.exceptions import RayError

from aiprod_components.errors import UnavailableError
from aiprod_components.local import LocalStages
from aiprod_components.tensors import Latents
from deployments.messages.orders import Order
from tests.support.components.architectures.ltx2.desk import family_of
from tests.support.components.architectures.ltx2.fixtures import FolderOf
from tests.support.components.architectures.ltx2.parallel import PROMPT, REQUESTS, TOLERANCE, call_of, latents_apart
from tests.support.components.architectures.ltx2.rank_processes import CPU
from tests.support.graph import TIMEOUT
from tests.support.rank_actors import followers, serving_with_ranks

pytestmark = [pytest.mark.cluster, pytest.mark.timeout(3 * TIMEOUT + 120)]


@pytest.mark.slow
def test_a_killed_rank_takes_its_replica_along_and_the_next_one_draws_the_same(folder_of: FolderOf) -> None:
    family = family_of(folder_of("2.3"), variant="dev", precision="float32")
    request = PROMPT | {"negative_prompt": "blurry", "num_inference_steps": 2} | REQUESTS["text"]
    call, alone = call_of("draft", request, LocalStages(family, device=CPU), family)
    loras = str(family.folder.parent / "loras")
    args = {"name": "ltx2", "weights": str(family.folder), "loras": loras, "variant": "dev", "precision": "float32"}
    # In a process of its own: this one may hold a cluster already.
    with ProcessPoolExecutor(1, mp_context=multiprocessing.get_context("spawn")) as elsewhere:
        before, seconds, after, left = elsewhere.submit(serve_and_kill, args, call).result()
    assert latents_apart(before, alone) < TOLERANCE
    assert seconds < TIMEOUT, "a call that loses a rank ends"
    assert latents_apart(after, alone) < TOLERANCE
    assert left == 0, "the ranks end with their replica"


def serve_and_kill(args: dict[str, Any], call: Any) -> tuple[Latents, float, Latents, int]:
    """A draft, how long the call after the kill took to end, the draft of the next replica, and how many ranks outlive it."""
    with serving_with_ranks(args, "denoiser") as handle:
        before = drawn(handle, call)
        (follower,) = followers()
        follower.kill()
        started = time.monotonic()
        with pytest.raises((UnavailableError, RayError)):
            drawn(handle, call)
        seconds = time.monotonic() - started
        after = drawn_in_the_end(handle, call)
        serve.delete("ltx2")
        return before, seconds, after, len(followers())


def drawn(handle: Any, call: Any) -> Latents:
    return handle.run.remote(Order("draft", call)).result(timeout_s=TIMEOUT).open()


def drawn_in_the_end(handle: Any, call: Any) -> Latents:
    """As the runner goes on: what is unavailable is asked for again."""
    deadline = time.monotonic() + TIMEOUT
    while True:
        try:
            return drawn(handle, call)
        except UnavailableError, RayError:
            if time.monotonic() > deadline:
                raise
            time.sleep(1)
