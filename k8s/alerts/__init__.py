"""The alerts are in rules.yaml, as Prometheus reads them. `python -m k8s.alerts` writes them as a resource for its operator.

docs/runbook.md has a section for each alert; a test compares the two.
"""

from dataclasses import dataclass
from pathlib import Path
from typing import Any, Literal

import yaml

FOLDER = Path(__file__).parent
RESOURCE = FOLDER / "prometheusrule.yaml"


@dataclass(frozen=True)
class Alert:
    """A rule that fires when `expr` has been true for as long as `holds` says."""

    name: str
    expr: str
    holds: str
    severity: Literal["page", "ticket"]
    summary: str


def rules() -> dict[str, Any]:
    return yaml.safe_load((FOLDER / "rules.yaml").read_text(encoding="utf-8"))


ALERTS = tuple(
    Alert(
        rule["alert"],
        rule["expr"],
        rule.get("for", "0m"),
        rule["labels"]["severity"],
        rule["annotations"]["summary"],
    )
    for group in rules()["groups"]
    for rule in group["rules"]
)


def resource() -> str:
    """Return the text of prometheusrule.yaml."""
    spec = rules()
    for rule in (rule for group in spec["groups"] for rule in group["rules"]):
        rule["expr"] = " ".join(rule["expr"].split())  # YAML would write line breaks as escapes
    metadata = {"name": "aiprod", "labels": {"app.kubernetes.io/part-of": "aiprod"}}
    document = {"apiVersion": "monitoring.coreos.com/v1", "kind": "PrometheusRule", "metadata": metadata, "spec": spec}
    return "# Written by `python -m k8s.alerts` from rules.yaml.\n" + yaml.safe_dump(document, sort_keys=False, width=140)
