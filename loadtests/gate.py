"""Check a result against SLOs.

An SLO is written as for `aiprod capacity --slo`. It holds for all requests (`p95=10s,errors=1%`), or for one class (`drafts:p95=4s`).
"""

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass
from typing import Any

from aiprod.capacity.slo import Slo, parse_slo
from aiprod_components.errors import InvalidRequestError
from loadtests.result import Row, latency_at


@dataclass(frozen=True)
class ClassSlo:
    """An SLO for one class of requests, or for all (None)."""

    slo: Slo
    class_name: str | None = None

    def violations(self, rows: Sequence[Row]) -> list[str]:
        chosen = [row for row in rows if self.class_name in (None, row["class"])]
        latency = {quantile: latency_at(chosen, quantile) for quantile in self.slo.max_seconds}
        failed = sum(row["status"] == "failed" for row in chosen) / max(len(chosen), 1)
        prefix = "" if self.class_name is None else f"{self.class_name}: "
        return [prefix + fault for fault in self.slo.violations(latency, errors=failed)]


def parse_slos(texts: Iterable[str], *, classes: Iterable[str]) -> list[ClassSlo]:
    """Parse SLOs. Raises InvalidRequestError for a wrong syntax, and for a class that the traffic does not have."""
    known = list(classes)
    slos: list[ClassSlo] = []
    for text in texts:
        name, colon, limits = text.rpartition(":")
        if colon and name not in known:
            raise InvalidRequestError(f"slo: the traffic has no class {name!r}; it has {', '.join(known)}", field="slo")
        slos.append(ClassSlo(parse_slo(limits), name if colon else None))
    return slos


def find_faults(result: Mapping[str, Any], slos: Iterable[ClassSlo], *, due: int) -> list[str]:
    """Describe every SLO that a result breaks. A run with fewer than `due` requests was interrupted, which is a fault as well."""
    rows = result["rows"]
    missing = [f"only {len(rows)} of {due} requests ended"] if len(rows) < due else []
    return missing + [violation for slo in slos for violation in slo.violations(rows)]
