"""A video is made in the playground by the real graph: its events, previews and files come through Serve's proxy."""

from typing import Any

import pytest

from tests.ci.deployments.playground import test_playground as on_any_server
from tests.support.graph import TIMEOUT, Graph

pytestmark = [pytest.mark.slow, pytest.mark.timeout(TIMEOUT)]


@pytest.fixture(scope="module")
def server_url(graph: Graph) -> str:
    return graph.url


def test_a_video_is_seen_in_the_making_and_counted(page: Any) -> None:
    on_any_server.test_a_prompt_becomes_a_video_whose_making_is_seen(page)
    on_any_server.test_what_was_made_is_counted_and_the_draft_and_the_video_are_still_there_afterwards(page)
