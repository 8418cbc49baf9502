"""Read a film's YAML file: the body of a request with `shots`, in which a path stands wherever a file goes."""

import json
from dataclasses import replace
from pathlib import Path
from typing import Any

from aiprod_client.settings import FILE_LISTS, FILES, VideoSettings, as_medium, is_video_id
from aiprod_components.errors import InvalidRequestError
from aiprod_components.files.config_files import read_yaml

URL_KEYS = {**dict(FILES.values()), "video": "video_url"}  # of each field that is one file
WEB_URL_STARTS = ("http://", "https://")


def with_film(prompt: str, settings: VideoSettings, file: Path | None) -> tuple[str, VideoSettings]:
    """Return prompt and settings with the fields of a film's file, if there is one. Options go before the file's own fields."""
    if file is None:
        if not prompt:
            raise InvalidRequestError("give a prompt, or a film as --film FILE", field="prompt")
        return prompt, settings
    content = read_yaml(file).content
    if not isinstance(content, dict) or not isinstance(content.get("shots"), list):
        raise InvalidRequestError(f"{file} must have `shots`, a list; see docs/videos/films.md", field="film")
    # YAML may hold dates, and keys that are no texts.
    body: dict[str, Any] = _with_files(json.loads(json.dumps(content, default=str, skipkeys=True)), file.parent)
    body["shots"] = [_with_files(shot, file.parent) if isinstance(shot, dict) else shot for shot in body["shots"]]
    prompt = prompt or str(body.get("prompt") or "")
    if "model" in body and settings.model is None:
        settings = replace(settings, model=str(body["model"]))
    given = settings.body(prompt).keys()
    return prompt, replace(settings, more={**settings.more, **{name: value for name, value in body.items() if name not in given}})


def _with_files(fields: dict[str, Any], folder: Path) -> dict[str, Any]:
    read = {name: _read(fields[name], key, folder, field=name) for name, key in URL_KEYS.items() if name in fields}
    for name, key in FILE_LISTS.items():
        if isinstance(fields.get(name), list):
            read[name] = [_read(each, key, folder, field=name) for each in fields[name]]
    return fields | read


def _read(value: Any, key: str, folder: Path, *, field: str) -> Any:
    """Return a file as a body has it. Its path is relative to the folder of the film's file."""
    if not isinstance(value, str) or is_video_id(value) or value.startswith(WEB_URL_STARTS):
        return value
    path = folder / Path(value).expanduser()
    try:
        return as_medium(path, key)
    except OSError as error:
        raise InvalidRequestError(f"{field} {path} cannot be read: {error.strerror}", field=field) from error
