"""The commands of docs/benchmarks.md that count operations, and so need no idle machine."""

import pytest

from tests.support.docs.reader import runs


@runs("benchmarks: true_size fastwan")
def test_the_steps_of_a_video(reader):
    assert "fastwan" in reader.type_next().lower()


@pytest.mark.timeout(1800)
@runs("benchmarks: true_size published")
def test_the_times_that_others_have_published(reader):
    assert "H100" in reader.type_next()
