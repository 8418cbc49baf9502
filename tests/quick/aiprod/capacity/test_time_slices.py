"""The simulated GPU that the replicas of a benchmark share."""

import pytest

from testbed.simulated_gpu.time_slices import advance


@pytest.mark.parametrize(("seconds", "left"), [(1, {"a": 0.5, "b": 3.5}), (3, {"b": 2}), (5, {})])
def test_processes_get_equal_slices_of_one_gpus_time(seconds, left):
    assert advance({"a": 1, "b": 4}, seconds) == left
