"""Turn the `VideoSettings` of a Python caller into the body that the client would send over HTTP."""

from aiprod_client import payloads
from aiprod_client.errors import AiprodClientError
from aiprod_client.settings import FILE_LISTS, FILES, VideoSettings
from aiprod_components.errors import InvalidMediaError, InvalidRequestError, shown
from deployments.service.parsing.body import Body, parse_json

WRONG_TYPE_ERRORS = (TypeError, AttributeError)  # what encoding a setting of the wrong type raises


def body_of(prompt: str, settings: VideoSettings) -> Body:
    """Return the body of a request. Reads the files that the settings name.

    Raises InvalidRequestError for a value of a wrong type, and for a file that is too large.
    """
    try:
        fields, files = payloads.split_large_files(settings.unread_body(prompt))
        text = b"".join(payloads.encode_json(fields).chunks())
    except AiprodClientError as error:
        raise InvalidMediaError(error.message, field=error.param) from error
    except WRONG_TYPE_ERRORS:
        _check_types(settings)  # encodes each setting alone, to name the wrong one
        raise
    return parse_json(text).with_files({name: file.read() for name, file in files.items()})


def _check_types(settings: VideoSettings) -> None:
    """Raise InvalidRequestError for the first setting that cannot be encoded as JSON."""
    for name, value in vars(settings).items():
        try:
            payloads.encode_json(VideoSettings(**{name: value}).unread_body(""))
        except WRONG_TYPE_ERRORS as error:
            way_out = "give a file's bytes or its path" if name in (*FILES, *FILE_LISTS) else "see help(VideoSettings)"
            raise InvalidRequestError(f"{name} has a wrong type, got {shown(value)}; {way_out}", field=name) from error
