"""Arguments of the autoscaling policy in serve_config.yaml, and the checks of an application that uses it.

The policy itself is in `deployments/autoscaling`, which Serve pickles by value; pydantic's classes do not survive that.
"""

from collections.abc import Collection, Iterator, Mapping
from typing import Any

from pydantic import BaseModel, ConfigDict, Field, PositiveInt

from aiprod_components.written_values import correct, describe

POLICY = "deployments.autoscaling:WorkPolicy"


class CardsArgs(BaseModel):
    """A fixed number of interchangeable cards, which the policy divides by the pending work.

    count          how many there are
    deployments    each APPLICATION.DEPLOYMENT on them, with the cards that one of its replicas takes
    start_seconds  how long a replica takes to start; a card moves only when that is repaid
    """

    model_config = ConfigDict(extra="forbid", frozen=True)

    count: PositiveInt
    deployments: dict[str, PositiveInt] = Field(min_length=1)
    start_seconds: float = Field(default=60.0, gt=0, allow_inf_nan=False)


class PolicyArgs(BaseModel):
    """`policy_kwargs` of the policy. Delays before a change are Serve's own options of each deployment (`upscale_delay_s` …).

    horizon_seconds    known work should be done within this time; not less than a replica takes to start
    smoothing_seconds  a falling need is followed this slowly; 0: at once
    stale_seconds      after so long without news from the dispatchers, Serve's count of ongoing requests decides
    cards              sets of fixed cards; each stands in the policy of every application that it names
    """

    model_config = ConfigDict(extra="forbid", frozen=True)

    horizon_seconds: float = Field(default=30.0, gt=0, allow_inf_nan=False)
    smoothing_seconds: float = Field(default=30.0, ge=0, allow_inf_nan=False)
    stale_seconds: float = Field(default=15.0, ge=2, allow_inf_nan=False)
    cards: list[CardsArgs] = []


def policy_args(application: Mapping[str, Any]) -> PolicyArgs | None:
    """Return the arguments of a checked application's policy. None: it has another, or none."""
    policy = application.get("autoscaling_policy") or {}
    if not is_ours(policy.get("policy_function")):
        return None
    return PolicyArgs.model_validate(policy.get("policy_kwargs") or {})


def policy_faults(application: Mapping[str, Any], *, at: str, stages: Collection[str]) -> Iterator[str]:
    """Check the policies of an application; `at` is its place in the config, `stages` are the deployments that are stages."""
    policy = application.get("autoscaling_policy")
    deployments = application.get("deployments") or []
    for deployment in deployments:
        own = (deployment.get("autoscaling_config") or {}).get("policy") or {}
        if is_ours(own.get("policy_function")):
            place = f"{at}.{deployment['name']}.autoscaling_config.policy"
            yield f"{place} is {POLICY}, which scales all stages of a family together; set it once, as {at}.autoscaling_policy"
    if policy is None:
        return
    if is_ours(policy.get("policy_function")):
        arguments = policy.get("policy_kwargs") or {}
        for fault in correct(arguments, PolicyArgs):
            yield describe(arguments, fault, PolicyArgs, at=f"{at}.autoscaling_policy.policy_kwargs")[1]
        yield from _stage_faults([each for each in deployments if each["name"] in stages], at=at)
    elif application.get("import_path", "").endswith(":family"):
        yield f"{at}.autoscaling_policy.policy_function is {policy.get('policy_function')!r}; the policy for a family is {POLICY}"


def slot_faults(application: Mapping[str, Any], *, at: str, slots: float) -> Iterator[str]:
    """Find stages with more replicas than the dispatchers have slots for jobs: a job keeps one replica busy, so the others never work.

    Fewer slots than all stages' `max_replicas` together are no fault: stages seldom need their maximum at the same time.
    """
    if not is_ours((application.get("autoscaling_policy") or {}).get("policy_function")):
        return
    for deployment in application.get("deployments") or []:
        most = (deployment.get("autoscaling_config") or {}).get("max_replicas", 1)
        if most > slots:
            place = f"{at}.{deployment['name']}.autoscaling_config.max_replicas"
            yield f"{place} is {most}, but the dispatchers run {slots} jobs at once; lower it, or raise dispatcher.user_config.slots"


def is_ours(function: Any) -> bool:
    return str(function).replace(":", ".") == POLICY.replace(":", ".")


def _stage_faults(stages: list[Mapping[str, Any]], *, at: str) -> Iterator[str]:
    if not stages:
        yield f"{at}.autoscaling_policy has nothing to scale; give the stages autoscaling_config, or remove the policy"
    for stage in stages:
        if not stage.get("autoscaling_config") and stage.get("num_replicas") != "auto":
            # Serve shows the policy only deployments with this option, and it would scale the others beyond what this one lets through.
            count = stage.get("num_replicas") or 1
            way_out = f"for a fixed number replace num_replicas by {{min_replicas: {count}, max_replicas: {count}}}"
            yield f"{at}.{stage['name']}.autoscaling_config is missing, so the policy does not see the stage; {way_out}"
