"""Long messages of others become one line."""

import pytest

from aiprod.kubernetes.cluster.causes import cause_in


@pytest.mark.parametrize(
    ("message", "cause"),
    [
        (
            "Traceback:\n  File 'a'\nOSError: first\n\nTraceback:\n  raise\nerrors.CheckpointError: no folder\n",
            "CheckpointError: no folder",
        ),
        ("ray.exceptions.RayTaskError(ValueError): \x1b[36mray::build()\x1b[39m\n  File 'a'\nValueError: wrong", "ValueError: wrong"),
        ("fetching\naiprod: the disk is full\n", "the disk is full"),
        ("1 replica\nmore", "1 replica more"),
    ],
)
def test_the_cause_of_a_message_is_its_last_error(message, cause):
    assert cause_in(message) == cause
