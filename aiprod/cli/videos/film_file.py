"""Read a film's YAML file: the body of a request with `shots`, in which a path stands wherever a file goes."""

import json
from collections.abc import Callable
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import Any

from aiprod_client.settings import FILES, VideoSettings, as_medium, is_video_id
from aiprod_components.errors import InvalidRequestError, shown
from aiprod_components.files import user_files
from aiprod_components.files.config_files import read_yaml
from aiprod_components.files.text_files import check_text_size
from deployments.service.parsing.defaults import set_in_other_words
from deployments.service.parsing.uploads import LIST_URL_KEYS, URL

URL_KEYS = {**dict(FILES.values()), "video": "video_url"}  # of each field that is one file


def with_film(prompt: str, settings: VideoSettings, file: Path, *, output: Path | None) -> tuple[str, VideoSettings]:
    """Return prompt and settings with the fields of a film's file. Options go before the file's own fields.

    Raises InvalidRequestError, also if the command's `output` would replace one of the film's inputs.
    """
    if settings.output_format not in (None, "mp4"):
        raise InvalidRequestError(f"a film is an mp4, got {settings.output_format}; write an .mp4 or a .gif", field="output")
    check_text_size(file, field="film")
    content = read_yaml(file).content
    if not isinstance(content, dict) or not isinstance(content.get("shots"), list):
        raise InvalidRequestError(f"{file} must have `shots`, a list; see docs/videos/films.md", field="film")
    try:
        plain = json.loads(json.dumps(content, default=str, skipkeys=True))  # YAML may hold dates, and keys that are no texts
    except ValueError as error:
        raise InvalidRequestError(f"{file} has a value that contains itself; write it out", field="film") from error
    read = partial(_read, folder=file.parent, output=output)
    body = _with_files(plain, read)
    body["shots"] = [_with_files(shot, read) if isinstance(shot, dict) else shot for shot in body["shots"]]
    for name in ("prompt", "model"):
        if not isinstance(body.get(name), str | None):
            raise InvalidRequestError(f"{name} in {file} must be a text, got {shown(body[name])}; put it in quotes", field=name)
    prompt = prompt or body.get("prompt") or ""
    settings = replace(settings, model=settings.model or body.pop("model", None))
    given = settings.unread_body(prompt).keys()
    replaced = given | set_in_other_words(given)
    return prompt, replace(settings, more={**settings.more, **{name: value for name, value in body.items() if name not in replaced}})


def _with_files(fields: dict[str, Any], read: Callable[..., Any]) -> dict[str, Any]:
    media = {name: read(fields[name], key, field=name) for name, key in URL_KEYS.items() if name in fields}
    for name, key in LIST_URL_KEYS.items():
        if isinstance(fields.get(name), list):
            media[name] = [read(each, key, field=name) for each in fields[name]]
    return fields | media


def _read(value: Any, key: str, *, field: str, folder: Path, output: Path | None) -> Any:
    """Return a file as a body has it. Its path is relative to the film's file. An object, such as a keyframe, has it as `file`."""
    if isinstance(value, dict) and isinstance(value.get("file"), str):
        others = {name: inner for name, inner in value.items() if name != "file"}
        return others | _read(value["file"], key, field=field, folder=folder, output=output)
    if not isinstance(value, str):
        return value
    if URL.match(value):
        return {key: value}
    if is_video_id(value):
        return as_medium(value, key, name=field)
    try:
        path = folder / Path(value).expanduser()
        medium = as_medium(path, key, name=field)
    except (OSError, ValueError, RuntimeError) as error:  # RuntimeError: the home folder of an unknown user
        reason = error.strerror if isinstance(error, OSError) else error
        raise InvalidRequestError(f"{field} {shown(value)} cannot be read: {reason}; paths begin in {folder}", field=field) from error
    if output is not None:
        user_files.check_output(output, inputs=[path])
    return medium
