"""Turn the `VideoSettings` of a Python caller into the body that the client would send over HTTP."""

import json

from aiprod_client.settings import FILE_LISTS, FILES, VideoSettings
from aiprod_components.errors import InvalidRequestError, shown
from deployments.service.parsing.body import Body, parse_json

WRONG_TYPE_ERRORS = (TypeError, AttributeError)  # what encoding a setting of the wrong type raises


def body_of(prompt: str, settings: VideoSettings) -> Body:
    """Return the body of a request. Reads the files that the settings name. Raises InvalidRequestError for a value of a wrong type."""
    try:
        text = json.dumps(settings.body(prompt))
    except WRONG_TYPE_ERRORS:
        # Encode each setting alone, to name the wrong one. This is done only after a failure, because it reads the input files again.
        _check_types(settings)
        raise
    return parse_json(text.encode())


def _check_types(settings: VideoSettings) -> None:
    """Raise InvalidRequestError for the first setting that cannot be encoded as JSON."""
    for name, value in vars(settings).items():
        try:
            json.dumps(VideoSettings(**{name: value}).body(""))
        except WRONG_TYPE_ERRORS as error:
            way_out = "give a file's bytes or its path" if name in (*FILES, *FILE_LISTS) else "see help(VideoSettings)"
            raise InvalidRequestError(f"{name} has a wrong type, got {shown(value)}; {way_out}", field=name) from error
