"""An answer says by its subcode which error it is, where the command line or the playground has its own way out."""

import pytest

from aiprod_components.errors import InvalidRequestError
from aiprod_components.pipelines.request.field_errors import missing_fields
from aiprod_components.values import Loss
from deployments.service.parsing.planned_request import refuse_losses
from deployments.service.parsing.request_reader import client_names
from deployments.service.problems import problem_of


def test_a_partial_result_keeps_its_subcode_and_hint_when_its_field_is_renamed():
    with pytest.raises(InvalidRequestError) as caught, client_names():
        refuse_losses([Loss("image is animated", field="image")], allowed=False)
    document = problem_of(caught.value).document()
    assert document["detail"] == f"input_reference is animated; {document.get('hint')}"
    assert document.get("subcode") == "partial_result"


def test_a_missing_field_has_a_subcode_and_no_hint():
    document = problem_of(missing_fields(["sound"])).document()
    assert (document.get("subcode"), "hint" in document) == ("field_missing", False)
