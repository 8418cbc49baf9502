"""Rate and limits follow from the seconds that the videos take in one process."""

from typing import Any

import pytest

from aiprod.capacity.traffic import Traffic
from loadtests.baseline import derive_rate, derive_slos

BASELINE = {"films": 10.0, "drafts": 2.0}


def make_traffic(*, seconds: float = 60.0, **film: Any) -> Traffic:
    """Return a film that arrives after 1 s, and a draft after 7 s."""
    films = {"name": "films", "persona": "long_video", "arrival": {"kind": "at", "seconds": [1.0]}}
    drafts = {"name": "drafts", "arrival": {"kind": "at", "seconds": [7.0]}}
    classes = [{**each, "request": {}} for each in (films | film, drafts)]
    return Traffic.model_validate({"name": "test", "seconds": seconds, "classes": classes})


@pytest.mark.parametrize(("slowness", "rate", "limit"), [(1, 2.0, 27), (4, 0.5, 108)])
def test_a_slower_machine_gets_fewer_requests_and_more_time(slowness: int, rate: float, limit: int) -> None:
    """At twice the rate the draft waits 7 s for the film, and takes 2 s itself."""
    baseline = {name: slowness * seconds for name, seconds in BASELINE.items()}
    assert derive_rate(make_traffic(), baseline) == rate
    assert f"drafts:p95={limit}s" in derive_slos(make_traffic().scaled(rate), baseline)


def test_a_cancelled_video_is_work_only_until_it_is_cancelled() -> None:
    assert derive_rate(make_traffic(cancels=1.0, cancel_after=1.0), BASELINE) == 8


@pytest.mark.parametrize(("seconds", "limits"), [(5.0, ["p95=30s"]), (0.5, [])])
def test_a_class_without_requests_has_no_limit(seconds: float, limits: list[str]) -> None:
    assert derive_slos(make_traffic(seconds=seconds), BASELINE) == [*limits, "errors=1%"]
