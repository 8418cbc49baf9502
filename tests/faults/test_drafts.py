"""`make faults` compares only frames that would show a mix-up of two jobs."""

import pytest

from tests.faults.chaos import request
from tests.faults.drafts import shows_mix_up


def test_a_video_of_the_ground_alone_is_not_compared():
    assert not shows_mix_up(request(14), request(16), tolerance=1)


@pytest.mark.parametrize("number", [18, 21], ids=["two stages", "one stage"])
def test_a_video_with_a_thing_in_it_is_compared(number: int):
    assert shows_mix_up(request(number), request(number + 2), tolerance=1)
