"""Define the arguments of the autoscaling policy in serve_config.yaml.

The policy itself is in `deployments/autoscaling`. These classes stay out of that package, because Serve pickles the policy's code
by value, which breaks pydantic's classes.
"""

from typing import Any

from pydantic import BaseModel, ConfigDict, Field, PositiveInt

POLICY = "deployments.autoscaling:WorkPolicy"  # the policy's import path


class GPUsArgs(BaseModel):
    """Describes a fixed pool of interchangeable GPUs, which the policy divides according to the pending work.

    count          the number of GPUs
    deployments    each APPLICATION.DEPLOYMENT that uses these GPUs, with the number of GPUs per replica
    start_seconds  how long a replica takes to start; a GPU moves to another deployment only when the gain outweighs this
    """

    model_config = ConfigDict(extra="forbid", frozen=True)

    count: PositiveInt
    deployments: dict[str, PositiveInt] = Field(min_length=1)
    start_seconds: float = Field(default=60.0, gt=0, allow_inf_nan=False)


class PolicyArgs(BaseModel):
    """Holds the policy's `policy_kwargs`. Delays before a change are Serve's options of each deployment (`upscale_delay_s` …).

    horizon_seconds    the policy aims to finish the known work within this time; at least a replica's start time
    smoothing_seconds  how slowly the replica count follows a falling demand; with 0, at once
    stale_seconds      after this long without a report from the dispatchers, Serve's count of ongoing requests is used
    cards              fixed pools of GPUs; repeat each pool in the policy of every application that it names
    """

    model_config = ConfigDict(extra="forbid", frozen=True)

    horizon_seconds: float = Field(default=30.0, gt=0, allow_inf_nan=False)
    smoothing_seconds: float = Field(default=30.0, ge=0, allow_inf_nan=False)
    stale_seconds: float = Field(default=15.0, ge=2, allow_inf_nan=False)
    cards: list[GPUsArgs] = []


def is_work_policy(function: Any) -> bool:
    """Return whether a config's `policy_function` names POLICY. A colon and a dot count as the same separator."""
    return str(function).replace(":", ".") == POLICY.replace(":", ".")
