"""Plan and generate a command's video in this process, using the same code as `aiprod.VideoGenerator`."""

from collections.abc import Callable, Sequence
from dataclasses import replace
from typing import TYPE_CHECKING, Any

from aiprod.cli.models.named_models import build_family, checked, family_args, names_weights
from aiprod.local.generation import generate as generate
from aiprod.local.generation import read_request
from aiprod.local.model_names import DEFAULT_FAMILY, split_model
from aiprod_client.settings import VideoSettings
from aiprod_components.architectures import family_without_weights, make_family
from aiprod_components.errors import InvalidRequestError
from aiprod_components.families.base import RANDOM_WEIGHTS, Family
from aiprod_components.hub.catalogue import CATALOGUE
from aiprod_components.plan import Plan
from deployments.service.catalogue import list_models
from deployments.service.parsing.planned_request import PlannedRequest
from deployments.service.parsing.request_reader import RequestReader

if TYPE_CHECKING:
    from aiprod.local.device_stages import DeviceStages  # imports torch, which planning does not need


def plan_for_model(
    prompt: str,
    settings: VideoSettings,
    *,
    family_factory: Callable[[str], Family],
    weights: str | None = None,
    plugins: Sequence[str] = (),
) -> PlannedRequest:
    """Validate and plan a request.

    `family_factory` builds a family from the model in `settings`, which may be a family's name, a folder or a hub name.
    `weights` is the user's `--weights`, if given. `plugins` names the plugins that `family_factory` loads.
    """
    model, pipeline = split_model(settings.model or DEFAULT_FAMILY, weights, plugins=plugins)
    family = family_factory(model)
    served_name = f"{family.name}/{pipeline}".rstrip("/")  # `pipeline` is "" if the user has named none
    return plan_request(prompt, replace(settings, model=served_name), family=family)


def family_for_planning(name: str, *, hint: str = "", more: Sequence[str] = (), plugins: Sequence[str] = ()) -> Family:
    """Build a family for planning only, without reading its weights.

    `hint` is a name, such as that of the weights' folder, from which the model's version may be guessed.
    `more` and `plugins` are the command's `--arg` and `--plugin`.
    """
    if names_weights(name):  # the name is a folder, a hub name, or NAME=MODEL
        return build_family(family_args(name, None, more, plugins=plugins))
    given = (
        checked(family_args(name, None, more, plugins=plugins)).model_dump(exclude_unset=True, exclude={"name"}) if more or plugins else {}
    )
    # The built-in model and the published models in CATALOGUE know where their weights are. Other families get random weights.
    weights = None if name in (DEFAULT_FAMILY, *CATALOGUE) else RANDOM_WEIGHTS
    # Some families can be described without any weights. For the others, `family_without_weights` returns None.
    if "weights" in given or (published := family_without_weights(name, hint=hint, options=given)) is None:
        return make_family(name, **{"weights": weights, **given})
    if others := given.keys() - {"plugins"}:
        raise InvalidRequestError(f"--arg {min(others)} needs the model's folder; name that as --model", field="arg")
    return published


def models() -> list[dict[str, Any]]:
    """Describe the built-in miniature model, as a server does in `GET /v1/models`."""
    family = make_family(DEFAULT_FAMILY)
    return list_models(RequestReader({family.name: family}))["data"]


def plan_request(prompt: str, settings: VideoSettings, *, family: Family) -> PlannedRequest:
    """Return the request and its plan. Raises InvalidRequestError with the field, its value and what would work."""
    return read_request(prompt, settings, reader=RequestReader({family.name: family}))


def load_stages(family: Family, *, plan: Plan) -> "DeviceStages":
    """Load the stages of a plan before it runs, so that the times of its steps do not include loading."""
    from aiprod.local.device_stages import DeviceStages
    from aiprod_components.local import best_device

    stages = DeviceStages(family, device=best_device())
    stages.load(step.call.stage for step in plan.steps)
    return stages
