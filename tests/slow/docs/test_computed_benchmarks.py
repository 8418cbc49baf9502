"""The commands of the benchmarks' pages that need no idle machine, since they count operations or their times are not checked."""

from itertools import takewhile

import pytest

from testbed.instruments.published_times import PUBLISHED
from tests.support.docs.pages import ROOT
from tests.support.docs.reader import runs


@runs("gpu-times: true_size fastwan")
def test_the_steps_of_a_video(reader):
    assert "fastwan" in reader.type_next().lower()


@pytest.mark.timeout(1800)
@runs("gpu-times: true_size published")
def test_published_work_computes_to_the_seconds_that_the_docs_state(reader):
    computed = computed_seconds(reader.type_next())
    stated = computed_seconds((ROOT / "benchmarks/gpu-times.md").read_text(encoding="utf-8"))
    assert len(computed) == len(PUBLISHED)
    assert computed == pytest.approx(stated, rel=0.02), "run python -m benchmarks.sizing.true_size published --write"


@runs("feature-costs: benchmarks.width")
def test_one_feature_is_measured_by_its_name(reader):
    (row,) = (line for line in reader.type_next().splitlines() if "ratio" in line)
    assert row.startswith("GIF, Python API, 2 frames: ")


def computed_seconds(text):
    """Return the column `computed s` of the table of published times."""
    _, _, *lines = text.partition("| computed s | ratio |")[2].splitlines()
    rows = takewhile(lambda line: line.startswith("|"), lines)
    return [float(row.split("|")[-3].replace(",", "")) for row in rows]
