"""Checks of the applications in which several stages share a process."""

from collections.abc import Iterator, Mapping, Sequence
from typing import Any

from aiprod_components.calls import EncodePrompt
from aiprod_components.families.base import Family
from aiprod_components.stages import stages_of
from deployments.config.autoscaling import POLICY, is_ours
from deployments.config.defaults import FAMILY_BUILDER
from deployments.config.settings import SharedArgs

POOLS = f"serve the family in pools (import_path {FAMILY_BUILDER})"


def shared_faults(application: Mapping[str, Any], *, at: str) -> Iterator[str]:
    """Find the options that only pools have; `at` is the application's place in the config."""
    policies = {f"{at}.autoscaling_policy": application.get("autoscaling_policy")}
    for deployment in application.get("deployments") or []:
        place, config = f"{at}.{deployment['name']}", deployment.get("user_config") or {}
        policies[f"{place}.autoscaling_config.policy"] = (deployment.get("autoscaling_config") or {}).get("policy")
        if config.get("prompts") and EncodePrompt.stage not in (application["args"].get("stages") or [EncodePrompt.stage]):
            yield f"{place}.user_config.prompts: these stages encode no prompts; move them to the process with {EncodePrompt.stage}"
        if (ranks := len(deployment.get("placement_group_bundles") or [])) > 1:
            yield f"{place}.placement_group_bundles has {ranks} ranks, but a shared process has one device; remove them, or {POOLS}"
        if (gpus := (deployment.get("ray_actor_options") or {}).get("num_gpus") or 0) > 1:
            yield f"{place}.ray_actor_options.num_gpus is {gpus:g}, but a shared process has one device; set 1, and raise num_replicas"
    for place, policy in policies.items():
        if is_ours((policy or {}).get("policy_function")):
            yield f"{place} is {POLICY}, which scales pools; remove it, and Serve scales by ongoing calls, or {POOLS}"


def coverage_faults(processes: Mapping[str, SharedArgs], families: Sequence[Family]) -> Iterator[str]:
    """Check that each stage of these families is in exactly one of the shared processes, and that each of those has a stage."""
    for family in families:
        own = {name: args.stages_of(family) for name, args in processes.items() for each in args.families if each.name == family.name}
        for name, stages in own.items():
            if [each.name for each in processes[name].families].count(family.name) > 1:
                yield f"{name}.args.families has {family.name} twice; remove one, or give it another name"
            if not stages:
                yield f"{name}.args.stages has no stage of {family.name}; its stages are {', '.join(stages_of(family))}"
        hosts = {stage: [name for name, stages in own.items() if stage in stages] for stage in stages_of(family)}
        if lacking := [stage for stage, names in hosts.items() if not names]:
            yield f"{next(iter(own))}.args.stages lacks {', '.join(lacking)} of {family.name}; add them here, or to another shared process"
        for stage, names in hosts.items():
            if len(names) > 1:
                yield f"{names[1]}.args: {stage} of {family.name} is in {names[0]} too; leave it out of `stages` in one of them"
