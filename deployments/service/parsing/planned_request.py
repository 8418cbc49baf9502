"""Plan a validated request, and collect the warnings for its client."""

from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass

from aiprod_components.errors import InvalidRequestError, Subcode
from aiprod_components.families.base import Family, listing_loras_once
from aiprod_components.pipelines.features.first_frame import plan_video
from aiprod_components.pipelines.features.shots import request_of
from aiprod_components.pipelines.features.step_skipping import warn_of_acceleration
from aiprod_components.pipelines.features.streams import with_stream_parts
from aiprod_components.pipelines.request.film import Film, about_shot
from aiprod_components.pipelines.request.mixins import FromImage, Prompted
from aiprod_components.pipelines.request.prompt_warnings import warn_of_truncation
from aiprod_components.pipelines.request.video_request import VideoRequest
from aiprod_components.plan import Plan
from aiprod_components.values import Loss
from deployments.service.parsing.job_options import JobFields
from deployments.service.parsing.media_fit import (
    crop_warnings,
    unused_media_warnings,
)

# Maps a field's name in a pipeline's request to its name in a client's body, where the two differ.
RENAMED = {"frame_rate": "fps", "image": "input_reference", "extends": "video"}


@dataclass(frozen=True)
class PlannedRequest:
    """A validated request with its plan, the options of its job, and the warnings for its client.

    If the request finishes a draft, `finishes` has the draft's id and plan. If it extends a video, `extends` has that video's.
    `losses` has the warnings that say that a part of the input was not used.
    """

    family: Family
    request: VideoRequest
    plan: Plan
    priority: int = 0
    webhook_url: str | None = None
    warnings: tuple[str, ...] = ()
    stream: bool = False
    finishes: tuple[str, Plan] | None = None
    extends: tuple[str, Plan] | None = None
    user: str | None = None
    metadata: Mapping[str, str] | None = None
    deadline_seconds: float | None = None
    losses: tuple[Loss, ...] = ()
    input_videos: tuple[str, ...] = ()  # the ids of the videos that it takes as files
    awaits_source: bool = False  # whether the video that it extends is not completed yet


@listing_loras_once()
def plan_request(
    request: VideoRequest, *, family: Family, families: Mapping[str, Family], options: JobFields, warnings: Iterable[str] = ()
) -> PlannedRequest:
    """Plan a request, and add what its client should know of it to the `warnings`. May decode its images.

    One of the `families` may make its first frame.
    """
    plan = plan_video(request, family=family, families=families)
    crops = [Loss(f"{RENAMED.get(field, field)}: {loss}", field="size") for field, loss in crop_warnings(request, family)]
    parts = ((RENAMED.get(field, field), loss) for field, loss in unused_media_warnings(request))
    unread = [Loss(f"{field}: {loss}", field=field.partition(".")[0]) for field, loss in parts]
    said = [*warnings, *crops, *unread, *request.warnings_for(family), *plan.losses, *plan.warnings]
    if isinstance(request, Film):
        said = list(dict.fromkeys([*_shot_warnings(request, families), *said]))
    if isinstance(request, FromImage) and request.first_frame_model not in (None, family.name):
        said += warn_of_truncation(request.prompt, field="prompt", family=families[request.first_frame_model])
    if isinstance(request, Prompted) and request.is_accelerated:
        said += warn_of_acceleration(plan, family)
    if (warn := family.architecture.warnings) is not None and not isinstance(request, Film):
        said += warn.load()(family, request, plan)
    plan = with_stream_parts(plan) if options.stream else plan
    return PlannedRequest(
        family,
        request,
        plan,
        priority=options.priority,
        webhook_url=options.webhook_url or None,
        warnings=tuple(map(str, said)),
        stream=options.stream,
        user=options.user or None,
        metadata=options.metadata or None,
        deadline_seconds=options.deadline_seconds,
        losses=tuple(warning for warning in said if isinstance(warning, Loss)),
    )


def _shot_warnings(film: Film, families: Mapping[str, Family]) -> Iterator[str]:
    for index, shot in enumerate(film.shots):
        if shot.request is not None:
            request, family = request_of(shot, families)
            planned = plan_request(request, family=family, families=families, options=JobFields())
            yield from (about_shot(index, warning) for warning in (*planned.losses, *planned.warnings))


def refuse_losses(losses: Iterable[Loss], *, allowed: bool) -> None:
    """Raise InvalidRequestError for the first loss of a new request, unless it has `allow_partial`."""
    if not allowed and (loss := next(iter(losses), None)):
        hint = "or set allow_partial to true to accept that"
        raise InvalidRequestError(str(loss), field=loss.field, hint=hint, subcode=Subcode.PARTIAL_RESULT)
