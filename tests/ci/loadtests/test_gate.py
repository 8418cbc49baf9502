"""Schedules are reproducible, results are summarized, and SLOs are checked."""

from itertools import pairwise
from pathlib import Path
from typing import Any

import pytest

from aiprod.capacity.traffic import Traffic
from aiprod_components.errors import InvalidRequestError
from loadtests.__main__ import DEFAULT_TRAFFIC
from loadtests.gate import find_faults, parse_slos
from loadtests.result import result_of
from loadtests.traffic import FACES, FOLDER, PERSONAS, schedule, traffic_named

TRAFFIC = Traffic.model_validate(
    {
        "name": "test",
        "seconds": 60,
        "classes": [{"name": name, "request": {}, "arrival": {"kind": "poisson", "per_second": 1}} for name in ("drafts", "films")],
    }
)


def row(name: str, latency: float, status: str = "completed") -> dict[str, Any]:
    return {"class": name, "at": latency / 2, "latency": latency, "status": status}


ROWS = [
    *(row("drafts", second) for second in (1.0, 2.0, 3.0)),
    row("films", 40.0),
    row("films", 9.0, "failed"),
    row("drafts", 1, "cancelled"),
]


@pytest.mark.parametrize("path", sorted(FOLDER.glob("*.yaml")), ids=lambda path: path.stem)
def test_every_traffic_file_is_valid_and_reproducible(path: Path) -> None:
    traffic = traffic_named(path.stem)
    once, again = (schedule(traffic, faces=FACES["both"]) for _ in range(2))
    assert once == again and {each.persona for each in once} == {each.persona for each in traffic.classes}
    assert all(before.arrival.at <= after.arrival.at for before, after in pairwise(once))


def test_the_default_traffic_has_all_personas_over_http_and_grpc() -> None:
    traffic = traffic_named(DEFAULT_TRAFFIC)
    found = schedule(traffic, faces=FACES["both"])
    assert traffic.seconds == 120
    assert {(each.persona, each.face) for each in found} == {(persona, face) for persona in PERSONAS for face in FACES["both"]}


def test_every_request_has_its_own_seed() -> None:
    seeds = [[each.arrival.body["seed"] for each in schedule(TRAFFIC, faces=("http",), first_number=first)] for first in (0, 1000)]
    assert len({*seeds[0], *seeds[1]}) == len(seeds[0]) + len(seeds[1])


def test_the_result_summarizes_all_requests_and_each_class() -> None:
    result = result_of(TRAFFIC, ROWS)
    assert [result[name] for name in ("arrivals", "completed", "failed", "cancelled")] == [6, 4, 1, 1]
    assert result["latency"]["p50"] == 2.5
    assert result["by_class"]["drafts"]["latency"] == pytest.approx({"p50": 2.0, "p95": 2.9, "p99": 2.98})
    assert result["throughput_per_minute"] == 4.0
    assert [each["at"] for each in result["rows"]] == sorted(each["at"] for each in ROWS)


@pytest.mark.parametrize(
    ("slos", "faults"),
    [
        (["p95=60s,errors=20%"], []),
        (["p95=20s"], ["p95 is 34.4 s, above 20 s"]),
        (["drafts:p95=5s", "films:p50=30s"], ["films: p50 is 40 s, above 30 s"]),
        (["errors=1%"], ["errors are 16.67%, above 1.00%"]),
        (["films:errors=50%", "drafts:errors=0%"], []),
        ([], []),
    ],
)
def test_broken_slos_are_described(slos: list[str], faults: list[str]) -> None:
    parsed = parse_slos(slos, classes=("drafts", "films"))
    assert find_faults(result_of(TRAFFIC, ROWS), parsed, due=len(ROWS)) == faults


def test_no_latency_holds_without_completed_videos() -> None:
    result = result_of(TRAFFIC, [row("films", 9.0, "failed")])
    assert result["by_class"]["films"]["latency"] == {"p50": None, "p95": None, "p99": None}
    assert find_faults(result, parse_slos(["p95=1h"], classes=()), due=1) == ["p95 is inf s, above 3600 s"]


def test_an_interrupted_run_is_a_fault() -> None:
    assert find_faults(result_of(TRAFFIC, ROWS), [], due=9) == ["only 6 of 9 requests ended"]


def test_names_that_are_unknown_are_refused_with_the_known_ones() -> None:
    with pytest.raises(InvalidRequestError, match="no class 'draft'; it has drafts, films"):
        parse_slos(["draft:p95=1s"], classes=("drafts", "films"))
    with pytest.raises(InvalidRequestError, match=r"stedy does not exist; name a YAML file, or one of burst, .*steady"):
        traffic_named("stedy")


def test_an_invalid_traffic_file_is_named_with_its_field(tmp_path: Path) -> None:
    path = tmp_path / "mine.yaml"
    path.write_text((FOLDER / "burst.yaml").read_text().replace("persona: burst", "persona: bursty"))
    with pytest.raises(InvalidRequestError, match=rf"{path}: line \d+: classes\.0\.persona: .*'steady', 'burst'.*got 'bursty'"):
        traffic_named(str(path))
