"""Check the applications of serve_config.yaml in which several stages share one process."""

from collections.abc import Iterator, Mapping, Sequence

from aiprod_components.calls import EncodePrompt
from aiprod_components.families.base import Family
from aiprod_components.stage_table import SAMPLING_STAGES
from aiprod_components.stages import stages_of, stages_on_ranks
from deployments.config.mistakes import Mistake, mistake, mistake_in
from deployments.config.settings import FamilyArgs, SharedArgs
from deployments.config.view import Application


def shared_errors(application: Application[SharedArgs]) -> Iterator[Mistake]:
    """Yield a `Mistake` (an option's path and an error message) for each option that a shared process cannot honour."""
    for deployment in application.deployments:
        place = deployment.qualified_name
        # `EncodePrompt.stage` is "text_encoder". A process without a list of `stages` has all stages.
        lacks_text_encoder = EncodePrompt.stage not in (application.args.stages or [EncodePrompt.stage])
        # `stage_config` is the deployment's `user_config`. Its `prompts` are encoded in advance, by the text encoder.
        if deployment.stage_config.prompts and lacks_text_encoder:
            yield mistake_in(
                f"{place}.user_config.prompts", f"these stages encode no prompts; move them to the process with {EncodePrompt.stage}"
            )
        if (ranks := deployment.ranks) > 1 and len(application.args.families) > 1:
            problem = f"has {ranks} ranks, which serve one family only"
            yield mistake(f"{place}.placement_group_bundles", f"{problem}; remove them, or give each family a shared process of its own")
        if (gpus := deployment.ray_actor_options.num_gpus) > 1:
            yield mistake(
                f"{place}.ray_actor_options.num_gpus", f"is {gpus:g}, but a process has one device; set 1, and add replicas or ranks"
            )


def group_errors(family: Family, stages: Sequence[str], *, at: str) -> Iterator[Mistake]:
    """Yield a mistake if a shared process with several ranks (GPUs) has `stages` that cannot use those ranks.

    If the process has a denoiser or a refiner, each of the two must be able to use ranks. Otherwise, at least one of its
    stages must. `at` is the process's path in the config, for the message.
    """
    sampling = [stage for stage in stages if stage in SAMPLING_STAGES]
    # If no stage can use ranks, check the first stage, so that its error explains why.
    checked_stages = sampling or stages_on_ranks(family, stages) or stages[:1]
    # `sharing_error` returns why a stage cannot divide its work among ranks, or None if it can.
    errors = filter(None, map(family.sharing_error, checked_stages))
    for error in dict.fromkeys(errors):  # each distinct error once
        yield mistake_in(at, error)


def coverage_errors(
    family: Family,
    processes: Mapping[str, SharedArgs],
    pooled: FamilyArgs | None,
) -> Iterator[Mistake]:
    """Check that each stage of a family is served by exactly one application, and that no shared process of the family is empty.

    `processes` has the args of all shared processes, by application name. `pooled` are the args of the family's own application,
    which has a deployment for each stage, or None if there is no such application.
    """
    # The stages of this family in each shared process.
    shared = {name: args.stages_of(family) for name, args in processes.items() for each in args.families if each.name == family.name}
    own = () if pooled is None else pooled.own_stages(family)
    for name, stages in shared.items():
        names = [each.name for each in processes[name].families]
        if names.count(family.name) > 1:
            yield mistake(f"{name}.args.families", f"has {family.name} twice; remove one, or give it another name")
        if not stages:
            yield mistake(f"{name}.args.stages", f"has no stage of {family.name}; its stages are {', '.join(stages_of(family))}")
        if twice := ", ".join(stage for stage in stages if stage in own):
            option = f"{name}.args.families.{names.index(family.name)}"
            way_out = f"name them in {family.name}.args.shared_stages, or leave them out here"
            yield mistake(option, f"is {family.name}, which is an application with {twice} too; {way_out}")
    shared_apps = {stage: [name for name, stages in shared.items() if stage in stages] for stage in stages_of(family)}
    lacking = ", ".join(stage for stage, names in shared_apps.items() if not names and stage not in own)
    if lacking and pooled is not None:
        way_out = "add the family to a shared process with these stages, or remove them here"
        yield mistake(f"{family.name}.args.shared_stages", f"has {lacking}, which nothing serves; {way_out}")
    elif lacking:
        yield mistake(f"{next(iter(shared))}.args.stages", f"lacks {lacking} of {family.name}; add them here, or to another shared process")
    for stage, names in shared_apps.items():
        if len(names) > 1:
            yield mistake_in(f"{names[1]}.args", f"{stage} of {family.name} is in {names[0]} too; leave it out of `stages` in one of them")
