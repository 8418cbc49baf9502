"""Requests generated from the server's OpenAPI document get answers that the document describes."""

from collections.abc import Iterator
from typing import Any

import hypothesis
import pytest
import schemathesis

from testbed.servers.api import make_api
from tests.support.graph import TIMEOUT
from tests.support.parameters import slow_but
from tests.support.served import serving

pytestmark = pytest.mark.timeout(4 * TIMEOUT)

SETTINGS = hypothesis.settings(
    deadline=None,
    derandomize=True,  # the same requests every time: a failure can be looked into
    suppress_health_check=(hypothesis.HealthCheck.too_slow, hypothesis.HealthCheck.filter_too_much, hypothesis.HealthCheck.data_too_large),
    phases=[hypothesis.Phase.explicit, hypothesis.Phase.generate],
)
# All of its checks but one. That a request which fits the document is accepted cannot hold: sizes lie on a grid, frames have limits
# together, files are real pictures, fields exclude each other. What JSON Schema cannot say, the answer says by name (test_http.py).
CONFIG = {"checks": {"positive_data_acceptance": {"enabled": False}}}


@pytest.fixture(scope="module")
def document(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Any]:
    """What the running server says of itself. A worker ends its videos at once: what is in them is not the document's business."""
    with serving(make_api(tmp_path_factory.mktemp("data"))) as server:
        yield schemathesis.openapi.from_url(f"{server.url}/openapi.json", config=schemathesis.Config.from_dict(CONFIG))


@pytest.mark.parametrize("number", slow_but([3, 60], 3))
def test_every_answer_is_as_the_document_says(document: Any, number: int) -> None:
    operations = [result.ok() for result in document.get_all_operations()]
    assert len(operations) == sum(map(len, document.raw_schema["paths"].values()))
    for operation in operations:

        @hypothesis.settings(SETTINGS, max_examples=number)
        @hypothesis.given(case=operation.as_strategy())
        def ask(case: Any) -> None:
            case.call_and_validate(timeout=TIMEOUT)

        ask()


def test_what_follows_from_an_answer_is_as_the_document_says(document: Any) -> None:
    """Create, then ask for, cancel, remix and delete what was created, in whatever order."""
    unpaused = document.exclude(path="/v1/operator/pause")  # or a request would wait for ever
    unpaused.as_state_machine().run(settings=hypothesis.settings(SETTINGS, max_examples=6, stateful_step_count=8))
