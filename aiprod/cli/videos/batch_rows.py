"""Turn each row of a prompt file into a request for `aiprod batch`. The command's options fill in missing fields."""

import base64
import hashlib
from collections.abc import Collection, Iterable, Iterator, Mapping
from dataclasses import replace
from itertools import islice
from pathlib import Path
from typing import Any

from aiprod.cli.videos.batch_columns import (
    COLUMN_FIELDS,
    PROMPT_COLUMNS,
    PROMPT_LIKE_COLUMN,
    field_of,
    is_blank,
    names_image,
    read_cell,
    resembled_field,
)
from aiprod.cli.videos.batch_plugins import Schema, ServedPlugins, read_plugin_cell
from aiprod.cli.videos.batch_requests import MediaPlaceholder, Row, digest_of
from aiprod.cli.videos.inline_options import split_prompt
from aiprod.cli.videos.outputs import IMAGE_FORMATS, with_image_defaults
from aiprod.cli.videos.prompt_files import PROMPT_COLUMN_HINT, Say, read_prompt_file
from aiprod_client.batches import MAX_LINES
from aiprod_client.media import MAX_FILE_BYTES, MAX_IMAGE_BYTES, MediaFile
from aiprod_client.settings import VideoSettings, is_video_id
from aiprod_components.errors import InvalidRequestError, shown
from aiprod_components.files.tables.records import Record
from aiprod_components.files.text_files import same_name
from aiprod_components.pipelines import PIPELINES
from aiprod_components.words import words_in
from deployments.service.batch_input import ENDPOINT, IMAGES_ENDPOINT
from deployments.service.parsing.body import Body
from deployments.service.parsing.defaults import set_in_other_words
from deployments.service.parsing.films import SHOTS, VIDEO
from deployments.service.parsing.image_requests import read_images
from deployments.service.parsing.uploads import LIST_URL_KEYS, URL, URL_KEYS

Fields = dict[str, Any]  # the fields of a request, by name

LENGTH_FIELDS = {"seconds", "num_frames"}  # the fields that set a video's length
MAX_PROMPT_IN_ID = 40  # the most characters of the prompt that a generated row id includes
MAX_ID_LENGTH = 512  # the most characters of a row id
SHOWN_COLUMNS = 20  # the most column names that a message lists


def read_rows(
    path: Path,
    settings: VideoSettings,
    *,
    ignored: Collection[str] = (),
    prompt_column: str | None = None,
    image_column: str | None = None,
    plain_prompts: bool = False,
    encoding: str | None = None,
    models: Iterable[Mapping[str, Any]] = (),
    say: Say = lambda note: None,
) -> list[Row]:
    """Read a file's rows as requests. Raises InvalidRequestError for a file that cannot be a batch.

    `settings` are the command's options, which supply the fields that a row leaves out. The `ignored` columns are skipped.
    `prompt_column` and `image_column` name the columns with the prompt and the input image, if the user chose them.
    Inline settings in a prompt, such as `--w 832`, become fields, unless `plain_prompts` is set.
    `models` are the server's, from `GET /v1/models`. They tell the fields that plugins add.
    `say` prints a note for the user.
    """
    plugins = ServedPlugins(models)
    records = read_prompt_file(path, say, column=prompt_column, encoding=encoding, ignored=ignored, plugin_fields=plugins.fields)
    if not 1 <= len(records) <= MAX_LINES:
        way_out = "split it" if records else "write a prompt on each line"
        message = f"{path} has {len(records)} rows, and a batch 1 to {MAX_LINES}; {way_out}"
        raise InvalidRequestError(message, field="file")
    left_out = {column.casefold() for column in ignored}
    columns = dict.fromkeys(column for record in records for column in record.fields if column.casefold() not in left_out)
    # The request field that each column sets.
    field_by_column = _chosen_columns(path, columns, {"prompt": prompt_column, "input_reference": image_column})
    if prompt_column is None and not all(record.error for record in records):
        field_by_column = _prompt_columns(path, columns, say) | field_by_column
    reader = _RowReader(settings, folder=path.parent, ignored=left_out, roles=field_by_column, plain_prompts=plain_prompts, plugins=plugins)
    rows = [row for position, record in enumerate(records, 1) for row in reader.read(record, position)]
    if reader.left_out:
        say(f"these columns are not fields of a request, and are left out: {_listed(sorted(reader.left_out))}")
    if reader.for_plugins:
        say(
            f"these columns set fields of plugins: {_listed(sorted(reader.for_plugins))}; --ignore-column leaves out one with your own data"
        )
    if taken := reader.taken_from_prompts:
        say(f"settings in the prompts are taken as {', '.join(sorted(taken))}; if they are text, add --plain-prompts")
    return rows


def _chosen_columns(path: Path, columns: Collection[str], chosen: Mapping[str, str | None]) -> dict[str, str]:
    """Return the field of each column that an option names. Raises InvalidRequestError."""
    field_by_column: dict[str, str] = {}
    for field, name in chosen.items():
        if name is not None:
            if not (found := [column for column in columns if same_name(column, name)]):
                raise InvalidRequestError(f"{path} has no column {shown(name)}; name one of {_listed(columns)}", field="file")
            field_by_column |= dict.fromkeys(found, field)
    return field_by_column


def _prompt_columns(path: Path, columns: Collection[str], say: Say) -> dict[str, str]:
    """Return the column of the prompts in each of its spellings. Raises InvalidRequestError where that is not clear."""
    names = {field_of(column) for column in columns}
    name = next((each for each in PROMPT_COLUMNS if each in names), None)
    alike = {field_of(column): column for column in columns if PROMPT_LIKE_COLUMN.fullmatch(column)}
    if name in ("caption", "text") and "video_prompt" in alike:  # then these may be a post's words, or what is spoken
        name = None
    if name is None and len(alike) == 1:
        (name,) = alike
        say(f"the prompts are taken from the column {shown(alike[name])}")
    # Lines in OpenAI's shape have their prompts inside, and some pipelines for videos take none.
    needs_prompts = names.isdisjoint(("body", "reference_video"))
    if name is None and (alike or (needs_prompts and not names <= COLUMN_FIELDS)):
        problem = f"has nothing in a column `prompt`, but has {_listed(alike.values() or columns)}"
        raise InvalidRequestError(f"{path} {problem}; {PROMPT_COLUMN_HINT}", field="file")
    return {column: "prompt" for column in columns if field_of(column) == name}


def _listed(columns: Iterable[str]) -> str:
    return ", ".join(map(shown, islice(columns, SHOWN_COLUMNS)))


class _RowReader:
    """Reads the records of one file, in order. `roles` has the fields of the columns whose names need not tell them."""

    def __init__(
        self,
        settings: VideoSettings,
        *,
        folder: Path,
        ignored: Collection[str],
        roles: Mapping[str, str],
        plain_prompts: bool,
        plugins: ServedPlugins,
    ) -> None:
        self.for_plugins: set[str] = set()
        self.left_out: set[str] = set()
        self.taken_from_prompts: set[str] = set()
        self._folder = folder
        self._ignored = ignored
        self._roles = roles
        self._filled_by_roles = set(roles.values())
        self._plain_prompts = plain_prompts
        self._plugins = plugins
        self._files: dict[tuple[str, str], MediaPlaceholder] = {}  # by a cell's text and the key of its URL
        self._lines_by_id: dict[str, int] = {}
        self._options = _hold_media(with_image_defaults(settings).unread_body(""))
        del self._options["prompt"]

    def read(self, record: Record, position: int) -> Iterator[Row]:
        """Yield a record's request, or one for each image that it asks for."""
        cells = self._cells(record.fields)
        plugin_fields = self._plugin_fields(cells)
        outer = {self._field_of(column, plugin_fields): cell for column, cell in cells.items()}
        is_line = isinstance(outer.get("body"), dict)  # in OpenAI's shape
        prompt = str((outer["body"] if is_line else outer).get("prompt") or "")
        own_id = outer.get("custom_id", _id_in(record.key, prompt=prompt))
        row = _named_row(own_id, prompt=prompt, position=position)
        try:
            if record.error:
                raise InvalidRequestError(record.error)
            own, blank_cells = self._fields(self._cells(outer["body"]) if is_line else cells, is_line=is_line)
            if isinstance(own.get("prompt"), str) and not (is_line or self._plain_prompts):
                own = self._with_inline_settings(own)
                row = _named_row(own_id, prompt=own["prompt"], position=position)
            bodies = self._bodies(own, url=outer.get("url") if is_line else None)
            ids = [row.id, *(f"{row.id}-{number}" for number in range(2, len(bodies) + 1))]
            for each in ids:
                self._claim(each, record.line)
        except InvalidRequestError as error:
            # An error that names a field is a whole sentence.
            yield replace(row, error=f"line {record.line}{':' if error.field else ''} {error.message}")
            return
        for each, body in zip(ids, bodies, strict=True):
            yield replace(row, id=each, body=body, digest=digest_of(body), blank_cells=blank_cells)

    def _cells(self, cells: Fields) -> Fields:
        return {column: cell for column, cell in cells.items() if column.casefold() not in self._ignored}

    def _plugin_fields(self, cells: Fields) -> Mapping[str, Schema]:
        """Return the fields that plugins add to a row's model."""
        named = (cell for column, cell in cells.items() if field_of(column) == "model" and not is_blank("model", cell))
        return self._plugins.fields_for(next(named, self._options.get("model")))

    def _field_of(self, column: str, plugin_fields: Collection[str]) -> str | None:
        """Return the field that a column's role or name stands for. None: another column has that role."""
        field = field_of(column, plugin_fields)
        return self._roles.get(column) or (None if field in self._filled_by_roles else field)

    def _fields(self, cells: Fields, *, is_line: bool) -> tuple[Fields, Fields]:
        """Return a row's filled and blank fields. Only a table's row may have columns of its own."""
        own: Fields = {}
        blank_cells: Fields = {}
        unknown: list[str] = []
        plugin_fields = self._plugin_fields(cells)
        for column, cell in cells.items():
            field = self._roles.get(column, field_of(column, plugin_fields)) if is_line else self._field_of(column, plugin_fields)
            if field == "custom_id":
                continue
            if field is None:
                self.left_out.add(column)
            elif is_blank(field, cell):
                blank_cells[field] = cell
            elif is_line or field in COLUMN_FIELDS or field in plugin_fields or _is_film(field, cell):
                if is_line or field == SHOTS:
                    value = cell
                elif field in plugin_fields:
                    value = read_plugin_cell(field, cell, plugin_fields[field])
                    self.for_plugins.add(column)
                else:
                    field, value = read_cell(field, cell)
                if own.setdefault(field, value) != value:
                    raise InvalidRequestError(f"sets {field} twice; {_how_to_ignore(column)}")
            else:
                unknown.append(column)
        for column in unknown:
            _check_own_column(column, cells[column], beside=own)
        self.left_out.update(unknown)
        return own, blank_cells

    def _with_inline_settings(self, own: Fields) -> Fields:
        """Return a row's fields with the settings that stand in its prompt."""
        prompt, settings = split_prompt(own["prompt"])
        fields = own | {"prompt": prompt}
        for field, value in settings:
            if fields.setdefault(field, value) != value:
                raise InvalidRequestError(f"sets {field} twice, once in its prompt; remove one, or add --plain-prompts")
        self.taken_from_prompts.update(field for field, _ in settings)
        return fields

    def _bodies(self, own: Fields, *, url: Any) -> list[Fields]:
        """Return the body of each job that a row's route makes."""
        body = self._complete(own)
        if url in (None, ENDPOINT):
            return [body]
        if url != IMAGES_ENDPOINT:
            raise InvalidRequestError(f"has the url {shown(url)}; write {ENDPOINT} or {IMAGES_ENDPOINT}")
        fields = {name: value for name, value in body.items() if name in own or name not in LENGTH_FIELDS}
        _, images = read_images(Body(fields, is_json=True))
        return [image.fields for image in images]

    def _complete(self, own: Fields) -> Fields:
        """Return a row's body, with the files that it names and the options that it leaves open."""
        body = self._with_media(own, URL_KEYS)
        if _is_film(SHOTS, own.get(SHOTS)):
            body[SHOTS] = [self._with_media(shot, URL_KEYS | {VIDEO: "video_url"}) for shot in own[SHOTS]]
        if own.get("output_format") in IMAGE_FORMATS and LENGTH_FIELDS.isdisjoint(own):
            body["num_frames"] = 1
        replaced = _replaced_options(body, pipelines={*PIPELINES, *self._plugins.pipelines})
        return {name: value for name, value in self._options.items() if name not in replaced} | body

    def _with_media(self, own: Fields, url_keys: Mapping[str, str]) -> Fields:
        body = dict(own)
        for field in own.keys() & url_keys.keys():
            body[field] = self._medium(own[field], url_keys[field])
        for field in own.keys() & LIST_URL_KEYS.keys():
            listed = own[field] if isinstance(own[field], list) else [own[field]]
            body[field] = [self._medium(each, LIST_URL_KEYS[field]) for each in listed]
        return body

    def _medium(self, value: Any, key: str) -> Any:
        if not isinstance(value, str) or URL.match(value):
            return value
        if is_video_id(value) and not (self._folder / value).exists():
            return {"file_id": value}
        if (value, key) not in self._files:
            self._files[value, key] = _find_medium(value, self._folder, max_bytes=MAX_IMAGE_BYTES if key == "image_url" else MAX_FILE_BYTES)
        return {key: self._files[value, key]}

    def _claim(self, id: str, line: int) -> None:
        if (known := self._lines_by_id.get(id.casefold())) is not None:
            raise InvalidRequestError(f"has the id {shown(id)} of line {known}; give each row its own")
        if len(id) > MAX_ID_LENGTH:
            raise InvalidRequestError(f"has an id of {len(id)} characters; write at most {MAX_ID_LENGTH}")
        self._lines_by_id[id.casefold()] = line


def _check_own_column(column: str, cell: Any, *, beside: Fields) -> None:
    """Raise InvalidRequestError if a column that is no field may be meant as one."""
    otherwise = _how_to_ignore(column)
    if names_image(column, cell):
        way_out = f"if it is the first frame, add --image-column {shown(column)}. If not, rename the column to its field, or {otherwise}"
        raise InvalidRequestError(f"names an image in {shown(column)}: {way_out}")
    if not PROMPT_LIKE_COLUMN.fullmatch(column) and (meant := resembled_field(field_of(column), beside=beside)):
        raise InvalidRequestError(f"has {shown(column)}: did you mean {meant}? If not, {otherwise}")


def _id_in(key: str, *, prompt: str) -> str | None:
    """Return a row's key in an object of rows, if it is a name rather than a sentence."""
    return key if key != prompt and len(key) <= MAX_PROMPT_IN_ID else None


def _named_row(own_id: Any, *, prompt: str, position: int) -> Row:
    if not is_blank("custom_id", own_id):
        return Row(str(own_id), prompt, {}, has_own_id=True)
    words = "-".join(words_in(prompt.lower()))[:MAX_PROMPT_IN_ID]
    return Row(f"{position:05}-{words}".strip("-"), prompt, {})


def _replaced_options(own: Fields, *, pipelines: Collection[str]) -> set[str]:
    """Return the options that a row sets in other words."""
    replaced = {"pipeline"} if str(own.get("model")).rpartition("/")[2] in pipelines else set[str]()
    return replaced | set_in_other_words(own)


def _is_film(field: str | None, cell: Any) -> bool:
    """Return whether a cell holds the shots of a film. Any other column of that name is the user's own data."""
    return field == SHOTS and isinstance(cell, list) and all(isinstance(shot, dict) for shot in cell)


def _how_to_ignore(column: str) -> str:
    return f"leave the column out with --ignore-column {shown(column)}"


def _find_medium(name: str, folder: Path, *, max_bytes: int) -> MediaPlaceholder:
    """Hash the file that a cell names, also with Windows' backslashes. Raises InvalidRequestError."""
    try:
        path = folder / name
        if not path.exists():
            path = folder / name.replace("\\", "/")
        size = path.stat().st_size
        if not 1 <= size <= max_bytes:
            raise InvalidRequestError(f"names a file of {size} bytes, {shown(name)}; it must have 1 to {max_bytes}")
        with path.open("rb") as file:
            return MediaPlaceholder(hashlib.file_digest(file, "sha256").hexdigest(), size, path)
    except (OSError, ValueError) as error:
        message = f"names a file that cannot be read ({error}); paths begin in {folder.absolute()}"
        raise InvalidRequestError(message) from error


def _hold_media(value: Any, key: str = "") -> Any:
    """Replace the files and data URLs in the options' body by placeholders, so that each is uploaded once."""
    if isinstance(value, Mapping):
        return {name: _hold_media(inner, name) for name, inner in value.items()}
    if isinstance(value, list):
        return [_hold_media(inner) for inner in value]
    if isinstance(value, MediaFile):
        digest = hashlib.sha256()
        for chunk in value.chunks():
            digest.update(chunk)
        return MediaPlaceholder(digest.hexdigest(), value.size, value.source)
    if key not in URL_KEYS.values() or not str(value).startswith("data:"):
        return value
    data = base64.b64decode(value.partition(",")[2])
    return MediaPlaceholder(hashlib.sha256(data).hexdigest(), len(data), data)
