"""Split a request for `n` images into `n` request bodies. Each becomes a job that makes a video of one frame."""

from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import replace
from typing import Annotated, Any, Literal

from pydantic import BaseModel, BeforeValidator, Field

from aiprod_components.errors import InvalidRequestError
from aiprod_components.pipelines.request.field_errors import validated
from aiprod_components.pipelines.request.video_request import MAX_SEED
from deployments.service.parsing.body import BOOLEANS, Body, drop_blanks
from deployments.service.parsing.job_options import MAX_USER_LENGTH
from deployments.service.parsing.other_clients import Quality, errors_as_sent, translate

VIDEO_ONLY_FIELDS = ("num_frames", "seconds")


def _read_boolean(value: object) -> object:
    """Convert a text such as "false" to a boolean, since a form sends all values as text."""
    return BOOLEANS.get(value, value) if isinstance(value, str) else value


def _read_format(value: object) -> object:
    return "jpeg" if value == "jpg" else value


class ImageFields(BaseModel, extra="allow", hide_input_in_errors=True):
    """The body of a request for images. It also accepts the fields of a video request, except `num_frames` and `seconds`."""

    prompt: str = Field(min_length=1, description="What the images show.")
    model: str | None = Field(default=None, description="A model family, or FAMILY/PIPELINE.")
    n: int = Field(default=1, ge=1, le=10, description="Number of images.")
    size: str | None = Field(
        default=None, description="WIDTHxHEIGHT in pixels, or `auto`: the shape of the input image if there is one, or the model's default."
    )
    seed: int = Field(default=-1, ge=-1, le=MAX_SEED, description="Seed of the first image. Each further image adds 1. -1: random.")
    output_format: Annotated[Literal["png", "webp", "jpeg"], BeforeValidator(_read_format)] = "png"
    response_format: Literal["b64_json", "url"] = Field(default="b64_json", description="A `url` works for an hour, without an API key.")
    quality: Quality = Field(
        default="auto", description="`low` and `medium` set `acceleration` to `regular`. `high` and above set it to `none`."
    )
    background: Literal["auto", "opaque"] = "auto"
    moderation: Literal["auto", "low"] = Field(default="auto", description="Ignored: the server's operator configures moderation.")
    stream: Annotated[Literal[False], BeforeValidator(_read_boolean)] = False
    user: str | None = Field(default=None, description="Your end user, for usage reports.")
    safety_identifier: str | None = Field(default=None, description="An alias of `user`.")


def read_images(body: Body) -> tuple[ImageFields, list[Body]]:
    """Return the validated `ImageFields`, and the body of each image's job. Raises InvalidRequestError."""
    sent = drop_blanks(body)
    # Translate the field names of other APIs' clients into ours. `n` is left as it is, because it is read here.
    body = translate(body, keep=("n",))
    if video_field := next((name for name in VIDEO_ONLY_FIELDS if name in body.fields), None):
        raise InvalidRequestError(f"{video_field} is for videos; leave it out, or ask POST /v1/videos", field=video_field)
    with errors_as_sent(body):  # errors name a field as the client spelled it
        options = validated(ImageFields, body.fields)
    passed = _job_fields(body, options)  # the fields that every image's job gets
    # A request that repeats an idempotency key is compared with the first request by a hash of its fields. Hash the
    # fields as they were sent, and without `user`. Any other form would not match the hashes that are stored already.
    hashed = _job_fields(sent, options)
    if options.user is not None:
        passed["user"] = options.user[:MAX_USER_LENGTH]  # truncated, not refused: this route was released without a limit

    def body_of(number: int) -> Body:
        own = {"num_frames": 1}
        if options.seed >= 0:
            own["seed"] = (options.seed + number) % (MAX_SEED + 1)
        added = {name: value if body.is_json else str(value) for name, value in own.items()}
        return replace(body, fields=passed | added, hashed_fields=hashed | added)

    return options, [body_of(number) for number in range(options.n)]


def _job_fields(body: Body, options: ImageFields) -> dict[str, Any]:
    """Return the fields of a body that describe all its images."""
    own = ImageFields.model_fields
    fields = {name: value for name, value in body.fields.items() if name not in own}
    for name in ("model", "size"):
        if body.fields.get(name) not in (None, "auto"):
            fields[name] = body.fields[name]
    return {"prompt": options.prompt, "output_format": options.output_format, **fields}


@contextmanager
def image_errors() -> Iterator[None]:
    """Turn an error about a field that `read_images` has set into an error about `model`, which the client can change."""
    try:
        yield
    except InvalidRequestError as error:
        # These two are valid for every model that makes images.
        if error.field not in ("output_format", "num_frames"):
            raise
        message = "model: this model or pipeline makes no single images; name another"
        raise InvalidRequestError(message, field="model") from error
