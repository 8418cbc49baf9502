"""Traffic files give reproducible arrivals; invalid files and SLOs are refused with advice."""

from itertools import pairwise
from pathlib import Path
from typing import Any

import numpy as np
import pytest
import yaml

from aiprod.capacity.slo import parse_slo
from aiprod.capacity.traffic import Traffic
from aiprod_components.errors import InvalidRequestError
from aiprod_components.files.written_values import read_model
from tests.support.wording import mentions

STEADY: dict[str, Any] = {"name": "steady", "request": {"size": "64x64"}, "arrival": {"kind": "poisson", "per_second": 2.0}}
BURSTS: dict[str, Any] = {"name": "bursts", "request": {}, "arrival": {"kind": "bursts", "every": 30, "size": 5, "within": 2}}


def traffic(*classes: dict[str, Any], seconds: float = 100, seed: int = 1) -> Traffic:
    return Traffic.model_validate({"name": "test", "seconds": seconds, "seed": seed, "classes": classes or (STEADY,)})


def refused(tmp_path: Path, content: Any) -> str:
    path = tmp_path / "traffic.yaml"
    path.write_text(content if isinstance(content, str) else yaml.safe_dump(content))
    with pytest.raises(InvalidRequestError) as caught:
        read_model(path, Traffic)
    assert caught.value.message.startswith(str(path))
    return caught.value.message.removeprefix(str(path))


def test_arrivals_are_reproducible() -> None:
    assert traffic().arrivals() == traffic().arrivals() != traffic(seed=2).arrivals()


def test_arrivals_are_sorted_and_numbered_by_time() -> None:
    coming = traffic(STEADY, BURSTS).arrivals()
    assert [each.number for each in coming] == list(range(len(coming)))
    assert all(before.at <= after.at for before, after in pairwise(coming))
    assert {each.class_name for each in coming} == {"steady", "bursts"}


def test_poisson_arrivals_have_the_right_rate_and_are_independent() -> None:
    at = traffic(seconds=20_000).arrival_table().arrived_at
    gaps = np.diff(at)
    assert len(at) / 20_000 == pytest.approx(2.0, rel=0.02)
    assert gaps.std() == pytest.approx(gaps.mean(), rel=0.03)


def test_bursts_repeat() -> None:
    at = traffic(BURSTS).arrival_table().arrived_at
    assert len(at) == 20
    assert all(begin <= each <= begin + 2 for begin, five in zip((0, 30, 60, 90), at.reshape(4, 5), strict=True) for each in five)


def test_recorded_arrivals_keep_their_times() -> None:
    recorded = {**STEADY, "arrival": {"kind": "at", "seconds": [1.7, 0.4, 120.0]}}
    assert traffic(recorded).arrival_table().arrived_at.tolist() == [0.4, 1.7]


def test_the_given_share_is_cancelled() -> None:
    coming = traffic({**STEADY, "cancels": 0.25, "cancel_after": 1.5}, seconds=2000).arrivals()
    ended = [each for each in coming if each.cancel_after is not None]
    assert {each.cancel_after for each in ended} == {1.5}
    assert len(ended) / len(coming) == pytest.approx(0.25, abs=0.03)


def test_adding_a_class_does_not_change_the_others() -> None:
    assert [each.at for each in traffic(STEADY, BURSTS).arrivals() if each.class_name == "steady"] == [
        each.at for each in traffic().arrivals()
    ]


def test_denser_random_traffic_is_the_same_pattern_faster() -> None:
    plain, denser = (
        traffic(STEADY, seconds=200).arrival_table().arrived_at,
        traffic(STEADY, seconds=100).scaled(2).arrival_table().arrived_at,
    )
    assert len(plain) > 300 and denser == pytest.approx(plain / 2)


def test_denser_bursts_come_more_often_and_keep_their_size() -> None:
    at_once = {**BURSTS, "arrival": {"kind": "bursts", "every": 60, "size": 2}}
    assert traffic(at_once).scaled(2).arrival_table().arrived_at.tolist() == [0, 0, 30, 30, 60, 60, 90, 90]


def test_denser_recorded_traffic_comes_earlier() -> None:
    recorded = {**STEADY, "arrival": {"kind": "at", "seconds": [10.0, 20.0, 150.0, 250.0]}}
    assert traffic(recorded).scaled(2).arrival_table().arrived_at.tolist() == [5.0, 10.0, 75.0]


def test_every_request_has_its_own_prompt_and_seed() -> None:
    bodies = [each.body for each in traffic().arrivals()]
    assert len({body["prompt"] for body in bodies}) == len({body["seed"] for body in bodies}) == len(bodies)


@pytest.mark.parametrize(
    ("change", "message"),
    [
        ({"seconds": 0}, "seconds: ... than 0, got 0"),
        ({"second": 9}, "second is unknown; did you mean seconds?"),
        ({"classes": []}, "classes: ... at least 1"),
        ({"classes": [STEADY, STEADY]}, "two classes ... steady"),
        ({"classes": [{**STEADY, "cancels": 2}]}, "classes.0.cancels: ... 1, got 2"),
        ({"classes": [{**STEADY, "request": {"prompt": "x"}}]}, "prompt ... leave it out"),
        ({"classes": [{**STEADY, "arrival": {"kind": "poisson", "per_second": -1}}]}, "per_second: ... 0, got -1"),
        ({"classes": [{**STEADY, "arrival": {"kind": "poison"}}]}, "'poisson', 'bursts', 'at'"),
    ],
)
def test_an_invalid_field_is_named_with_advice(tmp_path: Path, change: dict[str, Any], message: str) -> None:
    assert mentions(refused(tmp_path, {"name": "x", "seconds": 10, "classes": [STEADY], **change}), message)


def test_a_file_that_is_no_traffic_is_refused(tmp_path: Path) -> None:
    assert "seconds is missing; add it" in refused(tmp_path, {"name": "x", "classes": [STEADY]})
    assert "name, seconds, seed, classes" in refused(tmp_path, "- 1")
    assert "is not YAML" in refused(tmp_path, "{")
    with pytest.raises(InvalidRequestError, match="cannot be read"):
        read_model(tmp_path / "absent.yaml", Traffic)


def test_more_arrivals_than_fit_are_refused() -> None:
    with pytest.raises(InvalidRequestError, match="use fewer seconds"):
        traffic({**STEADY, "arrival": {"kind": "poisson", "per_second": 1e9}}).arrival_table()


def test_an_slo_is_parsed() -> None:
    slo = parse_slo("p95=60s, p50=1.5min,p99.9=500ms,errors=1%")
    assert slo.max_seconds == {0.95: 60.0, 0.5: 90.0, 0.999: 0.5} and slo.max_error_fraction == 0.01
    assert str(parse_slo("p95=60,errors=0.02")) == "p95=60s,errors=0.02"


def test_exceeded_limits_are_described() -> None:
    slo = parse_slo("p95=60s,p50=30s,errors=1%")
    assert slo.violations({0.95: 60.0, 0.5: 30.0}, errors=0.01) == []
    assert slo.violations({0.95: 61.0, 0.5: 3.0}, errors=0.02) == ["p95 is 61 s, above 60 s", "errors are 2.00%, above 1.00%"]
    assert parse_slo("p95=1s,p95=2h").max_seconds == {0.95: 1.0}
    assert slo.violations({0.95: 1234.2, 0.5: 3.0}) == ["p95 is 1234 s, above 60 s"]
    assert slo.violations({0.95: 60.013, 0.5: 3.0}) == ["p95 is 60.01 s, above 60 s"]
    assert slo.violations({0.95: float("nan"), 0.5: 3.0}) == ["p95 is nan s, above 60 s"]


@pytest.mark.parametrize("text", ["", "p95", "p95=", "p95=-1s", "p95=0s", "p95=60 parsecs", "p100=3s", "q95=3s", "errors=2", "errors=3s"])
def test_an_invalid_slo_is_refused_with_the_syntax(text: str) -> None:
    with pytest.raises(InvalidRequestError, match=r"^slo: "):
        parse_slo(text)
