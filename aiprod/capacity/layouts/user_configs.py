"""Keep the operator's `user_config` settings when the capacity planner replaces the deployments of a Serve config.

The planner may put a stage into another deployment, such as a shared process. The stage's settings go with it.
"""

from collections.abc import Iterator, Mapping, Sequence
from typing import Any

from aiprod.capacity.layouts.applications import Options
from aiprod.capacity.layouts.layout import StageId
from aiprod_components.errors import InvalidRequestError
from aiprod_components.plugins import stages_added_by
from aiprod_components.stage_table import STAGES
from deployments.config.defaults import FAMILY_BUILDER, SHARED, SHARED_BUILDER


def keep_user_configs(given: Sequence[Options], planned: Sequence[Options]) -> None:
    """Copy each stage's `user_config` from the `given` Serve applications into the `planned` ones, in place.

    `threads` and `min_ranks` are not copied, because the planner chooses them.
    Raises InvalidRequestError if several models now share a deployment, and their settings cannot be merged.
    """
    given_configs = {stage_id: each.get("user_config") or {} for stage_id, each in _stages(given)}
    for stage_id, deployment in _stages(planned):
        # The planner may split a denoiser with two transformers (Wan 2.2) into the stages `denoiser` and `denoiser_2`.
        # If the given config has no `denoiser_2`, that stage inherits the settings of `denoiser`.
        is_newly_split = stage_id.stage == "denoiser_2" and stage_id not in given_configs
        source = StageId(stage_id.family, "denoiser") if is_newly_split else stage_id
        _merge(given_configs.get(source, {}), deployment, stage_id)


def _stages(applications: Sequence[Options]) -> Iterator[tuple[StageId, Options]]:
    """Yield each stage with the deployment that serves it."""
    for application in applications:
        args = application["args"]
        for deployment in application.get("deployments") or []:
            if application["import_path"] == FAMILY_BUILDER:  # one model, with a deployment for each stage
                yield StageId(args["name"], deployment["name"]), deployment
            elif application["import_path"] == SHARED_BUILDER:  # one deployment for the stages of several models
                for family in args["families"]:
                    for stage in args.get("stages") or (*STAGES, *(stages_added_by(family.get("plugins")) or ())):
                        yield StageId(family["name"], stage), deployment


def _merge(settings: Mapping[str, Any], deployment: Options, stage_id: StageId) -> None:
    """Merge one stage's settings into the `user_config` of its planned deployment, which may serve other stages too."""
    is_shared = deployment["name"] == SHARED
    # Whether a setting is copied to this deployment. Settings that are not listed are always copied.
    applies = {
        "threads": False,
        "min_ranks": False,
        "prompts": stage_id.stage == "text_encoder",  # the prompts to encode at the start
        "jobs_per_round": is_shared,  # only a shared process has this setting
    }
    for name, value in settings.items():
        if value is None or not applies.get(name, True):
            continue
        merged = deployment["user_config"]
        present = merged.get(name, value)
        # Preset prompts are united, and the smallest batch wins. Other settings must agree, and a shared process
        # takes no `weights`.
        if name == "prompts":
            merged[name] = list(dict.fromkeys([*present, *value]))
        elif name == "batch":
            merged[name] = min(present, value)
        elif present != value or (name == "weights" and is_shared):
            problem = f"{stage_id}.user_config.{name} is {value!r}, and other models share its pool"
            way_out = "name them in the family's args" if name == "weights" else "give all the same"
            raise InvalidRequestError(f"config: {problem}; {way_out}", field="config")
        else:
            merged[name] = value
