"""Describe the model that `aiprod doctor --gpu --model` checks, and the request that it runs on that model.

Both the command and its child process build the model family and its plans from this description.
"""

from collections.abc import Mapping
from contextlib import suppress
from dataclasses import dataclass, field
from typing import Any

from aiprod.capacity.layouts.workload import plan_requests
from aiprod.cli.models.named_models import build_family
from aiprod_components.errors import InvalidRequestError
from aiprod_components.families.base import Family
from aiprod_components.plan import Plan

SHORT_PLAN_STEPS = 2  # denoising steps


@dataclass(frozen=True)
class NamedModel:
    """Holds the model that the user has named: its family's args, and the request fields that differ from the defaults."""

    args: Mapping[str, Any]
    request: Mapping[str, Any] = field(default_factory=dict[str, Any])

    def family(self, **overrides: Any) -> Family:
        """Build the family, with additional args. Raises AiprodError."""
        return build_family({**self.args, **overrides})

    def plan(self, family: Family, **overrides: Any) -> Plan:
        """Plan the request, with additional fields. Raises InvalidRequestError."""
        body = {"seed": 0, **self.request, **overrides}
        # `plan_requests` plans a mix of requests, each with a weight for how often it occurs. Here the mix has one request.
        traffic_weight = 1.0
        ((planned, _),) = plan_requests([(body, traffic_weight)], [family])
        # `step.other_family` is set on a step that calls a stage of another model.
        if other := next((step.stage_id for step in planned.plan.steps if step.other_family is not None), None):
            raise InvalidRequestError(f"{other} is another model's stage, and only one model is checked", field="request")
        return planned.plan

    def short_plan(self, family: Family, **overrides: Any) -> Plan:
        """Plan the request with SHORT_PLAN_STEPS denoising steps, unless the request or the model fixes the number of steps."""
        if "num_inference_steps" not in self.request:
            with suppress(InvalidRequestError):
                return self.plan(family, num_inference_steps=SHORT_PLAN_STEPS, **overrides)
        return self.plan(family, **overrides)

    def fetch(self) -> None:
        """Check the request, and then fetch the weights. Raises AiprodError."""
        family = self.family()
        if not family.architecture.computes_here:
            raise InvalidRequestError(f"{family.name} is on another server, and uses no GPU here; name a model with weights", field="model")
        if family.architecture.is_placed_by_weights:
            raise InvalidRequestError(f"{family.name} takes the generic path, which has no checks; name a tuned model", field="model")
        self.plan(family)
        family.pull()
