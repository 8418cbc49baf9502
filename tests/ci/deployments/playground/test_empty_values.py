"""The page can ask for empty values that differ from the model's defaults."""

from collections.abc import Iterator
from typing import Any

import pytest

from aiprod.cli.videos.inprocess import family_for_planning
from aiprod_components.pipelines.request.field_types import ProjectedGuidance
from deployments.dispatcher.job_planner import load_job_request
from deployments.service.parsing.request_reader import RequestReader
from testbed.servers.api import make_api
from tests.support.deployments.playground.actions import create, expect, fill
from tests.support.deployments.playground.fixtures import Open
from tests.support.served import Server

LTX2 = family_for_planning("ltx2")


@pytest.fixture(scope="module")
def server(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Server]:
    """Without a worker: its jobs stay queued."""
    server = Server(make_api(tmp_path_factory.mktemp("data"), RequestReader({"ltx2": LTX2})))
    server.start()
    yield server
    server.stop()


@pytest.fixture
def page(open_page: Open, server: Server) -> Any:
    """With the settings of guidance open."""
    page = open_page(server.url)
    fill(page, "a red ball", guidance_scale=3)
    page.locator(".group > summary", has_text="Guidance").click()
    return page


def created(page: Any, server: Server) -> Any:
    with page.expect_response(lambda answer: answer.request.method == "POST" and answer.url.endswith("/v1/videos")) as answer:
        create(page)
    return load_job_request(server.api.storage.jobs.get(answer.value.json()["id"]), family=LTX2, storage=server.api.storage)


@pytest.mark.slow
def test_checkboxes_turn_the_negative_prompt_off_and_projected_guidance_on(page: Any, server: Server) -> None:
    page.get_by_label("No negative prompt").check()
    page.get_by_label("Projected guidance (APG)").check()
    request = created(page, server)
    assert (request.negative_prompt, request.projected_guidance) == ("", ProjectedGuidance())


@pytest.mark.slow
def test_a_text_that_is_erased_leaves_the_models_negative_prompt(page: Any, server: Server) -> None:
    for text in ("blurry", ""):
        page.locator("#field-negative_prompt").fill(text)
    expect(page.get_by_label("No negative prompt")).not_to_be_checked()
    assert created(page, server).negative_prompt == LTX2.sampling.negative_prompt
