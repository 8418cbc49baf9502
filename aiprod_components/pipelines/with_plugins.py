"""Derive the request classes of a family that has plugins.

Each built-in pipeline gets a subclass with the plugins' fields, samplers, schedulers and guiders. Its plan ends with the plugins' stages.
Schemas, validation and storage all follow these classes, so they need no knowledge of plugins.
"""

import math
from collections.abc import Callable, Collection, Mapping
from dataclasses import replace
from functools import cache, partial
from typing import Annotated, Any, ClassVar, Literal, Self, cast

from pydantic import BaseModel, Field, create_model, model_validator

from aiprod_components.calls import EVALUATIONS_PER_STEP
from aiprod_components.declarations import load_code
from aiprod_components.diffusion.schedulers import SCHEDULERS
from aiprod_components.errors import ConfigError, PluginError
from aiprod_components.families.base import Family
from aiprod_components.pipelines.composed import Clip, Composed, Graph, ParseRequest, check_watermark, plan_of
from aiprod_components.pipelines.features.plugin_stages import StageUse, steps_since_sampling, with_format, with_stage
from aiprod_components.pipelines.native import Native
from aiprod_components.pipelines.optical_flow import OpticalFlow
from aiprod_components.pipelines.request.field_errors import validated
from aiprod_components.pipelines.request.field_types import OneOf
from aiprod_components.pipelines.request.guided_request import GuidedRequest, noise_levels
from aiprod_components.pipelines.request.mixins import WithDraft
from aiprod_components.pipelines.request.video_request import VideoRequest, check_steps
from aiprod_components.plan import Plan
from aiprod_components.plugins import Plugins, PluginUse, wrap_plugin_errors
from aiprod_components.plugins.entry_points import json_round_trip_problem

NO_FAMILIES: Mapping[str, Family] = {}  # an empty mapping, as a default argument
PLUGIN_CHOICE_FIELDS = ("pipeline", "scheduler", "sampler", "guider")  # request fields whose value may name a part of a plugin


class WithPlugins(VideoRequest, frozen=True):
    """Adds the plugins' validators and stages to a request. Each derived class inherits from this, then from a built-in pipeline."""

    # The plugins are stored without their options, since all families with the same plugins share these classes.
    _plugins: ClassVar[Plugins]
    _make_graph: ClassVar[Callable[..., Graph]]

    @model_validator(mode="after")
    def _run_plugin_validators(self) -> Self:
        for use in self._plugins:
            if problem := json_round_trip_problem(self.fields_of(use)):
                raise PluginError(f"plugin {use.name}: {problem}")
        return self

    def fields_of(self, use: PluginUse) -> BaseModel:
        """Return the request's values of a plugin's fields, in the plugin's own model. Raises InvalidRequestError."""
        with wrap_plugin_errors(f"a validator of plugin {use.name}"):
            return validated(use.fields_model, {name: getattr(self, name) for name in use.fields_model.model_fields})

    @classmethod
    def fields_without_plugins(cls) -> Collection[str]:
        """Return the fields of the class that this one is derived from."""
        return cast(type[VideoRequest], cls.__bases__[-1]).model_fields

    def used_plugins(self) -> list[PluginUse]:
        """Return the plugins without which this request would give another video."""
        used = {self._plugins.owner_of(kind, getattr(self, kind, None)) for kind in PLUGIN_CHOICE_FIELDS}
        used |= {stage.plugin for stage in self._wanted_stages()}
        return [use for use in self._plugins if use.name in used or self.fields_of(use) != use.fields_model()]

    def _wanted_stages(self) -> list[StageUse]:
        if not self.has_frames or isinstance(self, OpticalFlow):  # the result shows nothing that a model has made
            return []
        stages = map(self._plugins.find_stage, self._plugins.stage_names)
        uses = (StageUse(use.name, stage, self.fields_of(use), self.prompt, self.seed) for use, stage in stages)
        return [use for use in uses if use.is_wanted]

    def plan(self, family: Family, families: Mapping[str, Family] = NO_FAMILIES) -> Plan:
        """Plan the request, and add the stages that it wants. A plugin's pipeline may use the other served `families`."""
        if isinstance(self, Composed):
            plan = with_format(self._compose(family, families), container=self.output_format, mute=self.mute)
        else:
            plan = self.plan_without_plugin_stages(family)
        # A pipeline may have run a stage on its result already. Stages that it has run on an earlier clip still run here.
        done = {step.call.stage for step in steps_since_sampling(plan)}
        for use in self._wanted_stages():
            if use.stage.name not in done:
                plan = with_stage(plan, use)
        if isinstance(self, Composed):
            check_watermark(plan, {**families, family.name: family})
        if isinstance(self, WithDraft) and self.draft:  # finishing refuses nothing, so the draft answers for the finished video
            plan = replace(plan, losses=self.model_copy(update={"draft": False}).plan(family, families).losses)
        return plan

    def plan_without_plugin_stages(self, family: Family) -> Plan:
        scheduler = getattr(self, "scheduler", None)
        if not isinstance(self, Native) or scheduler is None:
            return super().plan(family)
        # A diffusers pipeline gets a plugin's schedule as explicit noise levels.
        check_steps(self.num_inference_steps, family=family)
        shift = math.log(self.flow_shift or family.own_shift or 1.0)
        sigmas = noise_levels(scheduler, self.num_inference_steps, shift=shift, family=family)
        return self.model_copy(update={"scheduler": None, "sigmas": sigmas}).plan_without_plugin_stages(family)

    def _compose(self, family: Family, families: Mapping[str, Family]) -> Plan:
        """Plan a plugin's pipeline, by calling its function."""
        self.check_shape(family)
        self.check(family)
        use, code = next((use, each.code) for use in self._plugins for each in use.plugin.pipelines if each.name == self.pipeline)
        title = f"pipeline {self.pipeline} of plugin {use.name}"
        with wrap_plugin_errors(title):
            clip = load_code(code)(type(self)._make_graph(self, self.fields_of(use), family=family, families=families))
        if not isinstance(clip, Clip):
            raise PluginError(f"{title} returned a {type(clip).__name__}", hint="it must return its last clip")
        return plan_of(clip)

    @classmethod
    def derived_defaults(cls, given: Mapping[str, Any], family: Family) -> dict[str, Any]:
        return super().derived_defaults(given, family) | ({"scheduler": None} if issubclass(cls, Native) else {})

    @classmethod
    def unsupported_fields(cls, family: Family) -> Mapping[str, str]:
        absent = super().unsupported_fields(family)
        return {**absent, "scheduler": absent["sigmas"]} if "sigmas" in absent else absent


@cache
def derive_classes(
    built_in: tuple[type[VideoRequest], ...], names: tuple[str, ...], parse_request: ParseRequest
) -> dict[str, type[VideoRequest]]:
    """Return the request classes for the plugins `names`, by pipeline. Raises ConfigError if a plugin takes a built-in name."""
    plugins = Plugins(tuple(map(PluginUse, names)))
    _check_names(plugins, built_in)
    classes = {base.model_fields["pipeline"].default: _derive(base, plugins, doc=base.__doc__) for base in built_in}
    for pipeline in (pipeline for use in plugins for pipeline in use.plugin.pipelines):
        doc = None if isinstance(pipeline.code, str) else pipeline.code.__doc__
        own_name = (cast(Any, Literal)[pipeline.name], pipeline.name)
        classes[pipeline.name] = _derive(Composed, plugins, doc=doc or "A plugin's pipeline.", pipeline=own_name)
        cast(Any, classes[pipeline.name])._make_graph = partial(Graph, parse_request=parse_request)
    return classes


def _derive(base: type[VideoRequest], plugins: Plugins, *, doc: str | None, **fields: Any) -> type[VideoRequest]:
    # pydantic takes an inherited field from the first base that has it, which would be `WithPlugins`. So all are repeated.
    inherited = {name: (info.annotation, info) for name, info in base.model_fields.items()}
    added = {name: (info.annotation, info) for use in plugins for name, info in use.fields_model.model_fields.items()}
    fields = inherited | _choice_fields(base, plugins) | added | fields
    derived = create_model(base.__name__, __base__=(WithPlugins, base), __doc__=doc, **fields)
    cast(Any, derived)._plugins = plugins
    return derived


def _choice_fields(base: type[VideoRequest], plugins: Plugins) -> dict[str, Any]:
    """Return the fields `scheduler`, `sampler` and `guider` of a pipeline, where plugins add to their values."""
    schedulers = tuple(name for use in plugins for name in use.plugin.schedulers)
    samplers = tuple(name for use in plugins for name in use.plugin.samplers)
    guiders = tuple(name for use in plugins for name in use.plugin.guiders)

    def one_of(field: str, names: tuple[str, ...]) -> Any:
        info = base.model_fields[field]
        return Annotated[str, OneOf(names)], Field(info.default, description=info.description)

    def optional(names: tuple[str, ...], description: str) -> Any:
        return cast(Any, Annotated[str, OneOf(names)]) | None, Field(None, description=description)

    if issubclass(base, Native) and schedulers:
        return {"scheduler": optional(schedulers, "Noise schedule; by default the model's own.")}
    if not issubclass(base, GuidedRequest):
        return {}
    fields = {
        "scheduler": one_of("scheduler", (*SCHEDULERS, *schedulers)),
        "sampler": one_of("sampler", (*EVALUATIONS_PER_STEP, *samplers)),
    }
    return fields | ({"guider": optional(guiders, "Replaces classifier-free guidance.")} if guiders else {})


def _check_names(plugins: Plugins, built_in: tuple[type[VideoRequest], ...]) -> None:
    fields = {"guider", "plugins", *(name for base in (*built_in, WithPlugins) for name in (*base.model_fields, *dir(base)))}
    for use in plugins:
        for kind, names, taken in (
            ("field", use.fields_model.model_fields, fields),
            ("scheduler", use.plugin.schedulers, SCHEDULERS),
            ("sampler", use.plugin.samplers, EVALUATIONS_PER_STEP),
        ):
            if clash := next((name for name in names if name in taken), None):
                raise ConfigError(
                    f"plugin {use.name}: AIPROD has a {kind} {clash} already", hint=f"call it {use.name}_{clash}, for example"
                )
