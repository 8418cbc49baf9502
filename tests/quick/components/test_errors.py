"""Errors keep their type, message and field on the way from a replica to the client."""

import pickle
from pathlib import Path

import pytest

from aiprod_components import errors
from aiprod_components.errors import AiprodError
from tests.support.error_kinds import tree


@pytest.mark.parametrize("kind", tree(AiprodError), ids=lambda kind: kind.__name__)
@pytest.mark.parametrize("field", [None, "num_frames"])
def test_an_error_travels_whole(kind: type[AiprodError], field: str | None) -> None:
    arrived = pickle.loads(pickle.dumps(kind("num_frames must be 29", field=field)))
    assert type(arrived) is kind
    assert (arrived.message, arrived.field, str(arrived)) == ("num_frames must be 29", field, "num_frames must be 29")


@pytest.mark.parametrize("kind", tree(AiprodError), ids=lambda kind: kind.__name__)
def test_a_hint_ends_the_message_and_travels_apart(kind: type[AiprodError]) -> None:
    arrived = pickle.loads(pickle.dumps(kind.about("image", "is empty; really", hint="use a PNG")))
    assert str(arrived) == arrived.message == "image is empty; really; use a PNG"
    assert (arrived.problem, arrived.predicate, arrived.hint) == ("image is empty; really", "is empty; really", "use a PNG")


@pytest.mark.parametrize(
    ("folder", "hint"),
    [
        ("my/snapshots/run-3", "replace it with an intact copy"),
        ("hub/models--org--name/snapshots/0123abc", "fetch it again with `hf download --force-download`"),
    ],
)
def test_only_weights_from_the_hub_are_to_be_fetched_again(folder: str, hint: str) -> None:
    with pytest.raises(errors.CheckpointError) as caught, errors.checkpoint_errors(Path(folder)):
        raise KeyError("dim")
    assert caught.value.hint == hint


def test_the_tree_is_on_one_page() -> None:
    """Errors declared elsewhere would be unknown to the one place that maps them to HTTP and gRPC."""
    assert {kind.__module__ for kind in tree(AiprodError)} == {errors.__name__}


def test_no_two_kinds_state_the_same_code() -> None:
    codes = [kind.code for kind in tree(AiprodError) if "code" in vars(kind)]  # the others say what their parent says
    assert len(set(codes)) == len(codes)
