"""Check an application's autoscaling policy in serve_config.yaml.

`POLICY` is the name of AIPROD's own policy. It is called the work policy, since it scales stages by their pending work.
"""

from collections.abc import Collection, Iterator, Mapping
from typing import Any

from aiprod_components.files.written_values import correct_typos, describe_validation_error
from deployments.config.autoscaling import POLICY, PolicyArgs, is_work_policy
from deployments.config.mistakes import Mistake, mistake
from deployments.config.view import Application, Deployment, read_deployments


def policy_errors(application: Mapping[str, Any], *, at: str, stages: Collection[str]) -> Iterator[Mistake]:
    """Yield a message for each mistake in an application's autoscaling policies.

    `application` is the raw YAML mapping, `at` is its path in the config, and `stages` names its stage deployments.
    """
    policy = application.get("autoscaling_policy")
    deployments = read_deployments(application)
    for deployment in deployments:
        if is_work_policy(deployment.scaling.policy.policy_function):
            place = f"{at}.{deployment.name}.autoscaling_config.policy"
            yield mistake(place, f"is {POLICY}, which scales all stages of a family together; set it once, as {at}.autoscaling_policy")
    if policy is None:
        return
    if is_work_policy(policy.get("policy_function")):
        arguments = policy.get("policy_kwargs") or {}
        # `correct_typos` fixes obvious typos in `arguments` in place, and returns the errors that remain.
        for error in correct_typos(arguments, PolicyArgs):
            arguments_path = f"{at}.autoscaling_policy.policy_kwargs"
            field_and_message = describe_validation_error(arguments, error, PolicyArgs, at=arguments_path)
            yield Mistake(*field_and_message)
        yield from _stage_errors([each for each in deployments if each.name in stages], at=at)
    elif application.get("import_path", "").endswith(":family"):  # the application serves a model family
        yield mistake(
            f"{at}.autoscaling_policy.policy_function", f"is {policy.get('policy_function')!r}; the policy for a family is {POLICY}"
        )


def slot_errors(application: Application[Any], *, slots: float) -> Iterator[Mistake]:
    """Yield a message for each stage whose `max_replicas` exceeds `slots`, the number of jobs that the dispatchers run at once.

    A job keeps only one replica of a stage busy, so further replicas would never work. The sum over all stages may exceed
    `slots`, because stages seldom need their maximum at the same time.
    """
    if application.policy is None:
        return
    for deployment in application.deployments:
        if (maximum := deployment.scaling.max_replicas) is not None and maximum > slots:
            place = f"{deployment.qualified_name}.autoscaling_config.max_replicas"
            yield mistake(
                place, f"is {maximum}, but the dispatchers run {slots} jobs at once; lower it, or raise dispatcher.user_config.slots"
            )


def _stage_errors(stages: list[Deployment], *, at: str) -> Iterator[Mistake]:
    if not stages:
        yield mistake(f"{at}.autoscaling_policy", "has nothing to scale; give the stages autoscaling_config, or remove the policy")
    for stage in stages:
        if not stage.is_autoscaled:
            # Serve shows the policy only the deployments that have this option, so the policy would scale the other
            # stages beyond the throughput of this one.
            count = stage.first_replicas
            way_out = f"for a fixed number replace num_replicas by {{min_replicas: {count}, max_replicas: {count}}}"
            yield mistake(f"{at}.{stage.name}.autoscaling_config", f"is missing, so the policy does not see the stage; {way_out}")
