"""Read a film's YAML file: the body of a request with `shots`, in which a path stands wherever a file goes."""

import json
from dataclasses import replace
from pathlib import Path
from typing import Any

from aiprod_client.settings import FILES, VideoSettings, as_medium, is_video_id
from aiprod_components.errors import InvalidRequestError, shown
from aiprod_components.files.config_files import read_yaml
from deployments.service.parsing.defaults import set_in_other_words
from deployments.service.parsing.uploads import LIST_URL_KEYS, URL

URL_KEYS = {**dict(FILES.values()), "video": "video_url"}  # of each field that is one file


def with_film(prompt: str, settings: VideoSettings, file: Path) -> tuple[str, VideoSettings]:
    """Return prompt and settings with the fields of a film's file. Options go before the file's own fields."""
    if settings.output_format not in (None, "mp4"):
        raise InvalidRequestError(f"a film is an mp4, got {settings.output_format}; write an .mp4 or a .gif", field="output")
    content = read_yaml(file).content
    if not isinstance(content, dict) or not isinstance(content.get("shots"), list):
        raise InvalidRequestError(f"{file} must have `shots`, a list; see docs/videos/films.md", field="film")
    try:
        plain = json.loads(json.dumps(content, default=str, skipkeys=True))  # YAML may hold dates, and keys that are no texts
    except ValueError as error:
        raise InvalidRequestError(f"{file} has a value that contains itself; write it out", field="film") from error
    body = _with_files(plain, file.parent)
    body["shots"] = [_with_files(shot, file.parent) if isinstance(shot, dict) else shot for shot in body["shots"]]
    for name in ("prompt", "model"):
        if not isinstance(body.get(name), str | None):
            raise InvalidRequestError(f"{name} in {file} must be a text, got {shown(body[name])}; put it in quotes", field=name)
    prompt = prompt or body.get("prompt") or ""
    settings = replace(settings, model=settings.model or body.pop("model", None))
    given = settings.body(prompt).keys()
    replaced = given | set_in_other_words(given)
    return prompt, replace(settings, more={**settings.more, **{name: value for name, value in body.items() if name not in replaced}})


def _with_files(fields: dict[str, Any], folder: Path) -> dict[str, Any]:
    read = {name: _read(fields[name], key, folder, field=name) for name, key in URL_KEYS.items() if name in fields}
    for name, key in LIST_URL_KEYS.items():
        if isinstance(fields.get(name), list):
            read[name] = [_read(each, key, folder, field=name) for each in fields[name]]
    return fields | read


def _read(value: Any, key: str, folder: Path, *, field: str) -> Any:
    """Return a file as a body has it. Its path is relative to the film's file. An object, such as a keyframe, has it as `file`."""
    if isinstance(value, dict) and isinstance(value.get("file"), str):
        others = {name: inner for name, inner in value.items() if name != "file"}
        return others | _read(value["file"], key, folder, field=field)
    if not isinstance(value, str):
        return value
    if URL.match(value):
        return {key: value}
    try:
        return as_medium(value if is_video_id(value) else folder / Path(value).expanduser(), key)
    except (OSError, ValueError, RuntimeError) as error:  # RuntimeError: the home folder of an unknown user
        reason = error.strerror if isinstance(error, OSError) else error
        raise InvalidRequestError(f"{field} {shown(value)} cannot be read: {reason}; paths begin in {folder}", field=field) from error
