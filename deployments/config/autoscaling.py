"""Define the arguments of the autoscaling policy in serve_config.yaml.

The policy itself is in `deployments/autoscaling`. Serve sends the policy's code to its controller as a pickle, and
pydantic's classes do not survive that. So these classes must stay out of that package.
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
    """Holds the policy's `policy_kwargs`. Delays are not set here, but in each deployment's Serve options, such as `upscale_delay_s`.

    horizon_seconds    the policy aims to finish the known work within this time; set it to at least a replica's start time
    smoothing_seconds  how slowly the replica count follows a falling demand; with 0, it follows at once
    stale_seconds      if no dispatcher reports the pending work for this long, Serve's count of ongoing requests is used
    cards              fixed pools of GPUs; write the same pool in the policy of every application that has a deployment in it
    """

    model_config = ConfigDict(extra="forbid", frozen=True)

    horizon_seconds: float = Field(default=30.0, gt=0, allow_inf_nan=False)
    smoothing_seconds: float = Field(default=30.0, ge=0, allow_inf_nan=False)
    stale_seconds: float = Field(default=15.0, ge=2, allow_inf_nan=False)
    cards: list[GPUsArgs] = []


def is_work_policy(function: Any) -> bool:
    """Return whether a config's `policy_function` names POLICY. A colon and a dot count as the same separator."""
    return str(function).replace(":", ".") == POLICY.replace(":", ".")
