"""Let another model make the picture that a video begins with: its steps come first, in one plan."""

from collections.abc import Mapping

from aiprod_components.errors import InvalidRequestError, LoraChangingError
from aiprod_components.families.base import EXACT, Family, listing_loras_once
from aiprod_components.pipelines import PIPELINES, default_pipeline, parse_request
from aiprod_components.pipelines.features.camera import cameras_of
from aiprod_components.pipelines.features.drafts import STILL
from aiprod_components.pipelines.request.field_types import FirstFrame
from aiprod_components.pipelines.request.mixins import FromImage, Prompted, WithCamera, WithFormat
from aiprod_components.pipelines.request.video_request import VideoRequest
from aiprod_components.plan import Plan, begin_with
from aiprod_components.values import InputImage

FIELD = "first_frame_model"
LATER = InputImage(b"made by " + FIELD.encode())  # in the place of the picture while the video is planned


@listing_loras_once()
def plan_video(request: VideoRequest, *, family: Family, families: Mapping[str, Family]) -> Plan:
    """Plan a request. `families` are those that can make its first frame. Raises InvalidRequestError when a model cannot make its part."""
    if not isinstance(request, FromImage) or (name := request.first_frame_model) is None:
        return request.plan(family)
    if request.image is not None:
        raise InvalidRequestError(f"{FIELD} makes the picture that is given already; leave one of them out", field=FIELD)
    if name not in families:
        raise InvalidRequestError(f"{FIELD} {name!r} is not served; the models are {', '.join(families)}", field=FIELD)
    if not makes_stills(families[name]):
        raise InvalidRequestError(f"{FIELD} {name} makes no pictures from text alone; name another model", field=FIELD)
    rest = request.model_copy(update={FIELD: None, "image": FirstFrame(picture=LATER)}).plan(family)
    try:
        still = _still(request, families[name]).plan(families[name])
    except InvalidRequestError as error:
        kind = LoraChangingError if isinstance(error, LoraChangingError) else InvalidRequestError
        raise kind(f"{FIELD} {name} cannot make the first frame: {error.message}", field=FIELD) from error
    return begin_with(rest, still, name=STILL, instead_of=LATER)


def makes_stills(family: Family) -> bool:
    """Return whether a model makes pictures from text alone."""
    has_single_frames = family.grid.frames_in(1) == 1
    return has_single_frames and not family.required_fields and issubclass(PIPELINES[default_pipeline(family)], WithFormat)


def _still(request: FromImage, family: Family) -> VideoRequest:
    """Return the request for a picture with the video's prompt and seed, as near to its size as the family makes one."""
    fields = {"prompt": request.prompt, "seed": request.seed, "num_frames": 1, "width": request.width, "height": request.height}
    still = parse_request(fields, family=family)
    width, height = still.sizes(family).nearest(request.width, request.height)
    asked = request.camera if isinstance(request, WithCamera) else "auto"
    camera = asked if asked in ("auto", *cameras_of(family)) else "none"
    acceleration = request.acceleration if isinstance(request, Prompted) else EXACT
    return still.model_copy(update={"width": width, "height": height, "camera": camera, "acceleration": acceleration})
