"""Define the arguments of the autoscaling policy in serve_config.yaml.

The policy itself is in `deployments/autoscaling`, which Serve pickles by value; pydantic's classes do not survive that.
"""

from typing import Any

from pydantic import BaseModel, ConfigDict, Field, PositiveInt

POLICY = "deployments.autoscaling:WorkPolicy"


class GPUsArgs(BaseModel):
    """Describes a fixed pool of interchangeable GPUs, which the policy divides according to the pending work.

    count          the number of GPUs
    deployments    each APPLICATION.DEPLOYMENT on them, with the GPUs that one of its replicas takes
    start_seconds  how long a replica takes to start; a GPU moves only when the gain outweighs this
    """

    model_config = ConfigDict(extra="forbid", frozen=True)

    count: PositiveInt
    deployments: dict[str, PositiveInt] = Field(min_length=1)
    start_seconds: float = Field(default=60.0, gt=0, allow_inf_nan=False)


class PolicyArgs(BaseModel):
    """Holds the policy's `policy_kwargs`. Delays before a change are Serve's options of each deployment (`upscale_delay_s` …).

    horizon_seconds    known work should be done within this time; not less than a replica takes to start
    smoothing_seconds  a falling need is followed this slowly; 0: at once
    stale_seconds      after so long without news from the dispatchers, Serve's count of ongoing requests decides
    cards              sets of fixed GPUs; each is repeated in the policy of every application that it names
    """

    model_config = ConfigDict(extra="forbid", frozen=True)

    horizon_seconds: float = Field(default=30.0, gt=0, allow_inf_nan=False)
    smoothing_seconds: float = Field(default=30.0, ge=0, allow_inf_nan=False)
    stale_seconds: float = Field(default=15.0, ge=2, allow_inf_nan=False)
    cards: list[GPUsArgs] = []


def is_ours(function: Any) -> bool:
    return str(function).replace(":", ".") == POLICY.replace(":", ".")
