"""Map the column names and cells of a user's table to the fields and values of a request, for `aiprod batch`."""

import json
import math
import re
import unicodedata
from collections.abc import Collection, Container
from dataclasses import fields
from difflib import get_close_matches
from functools import cache
from typing import Any, get_args

from aiprod.cli.videos.options import read_lora
from aiprod_client.settings import VideoSettings
from aiprod_components.errors import InvalidRequestError
from aiprod_components.pipelines import PIPELINES
from aiprod_components.pipelines.request.field_errors import FIELD_SYNONYMS
from deployments.service.parsing import other_clients
from deployments.service.parsing.other_clients import Ignored, Neutral, Synonym
from deployments.service.parsing.planned_request import RENAMED
from deployments.service.parsing.request_reader import INTERNAL, VideoFields
from deployments.service.parsing.shapes import NAMED_RESOLUTIONS, RESOLUTION
from deployments.service.parsing.uploads import MEDIA_NAMES, URL

# The names of the prompt column, in order of preference.
PROMPT_COLUMNS = ("prompt", "prompts", "positive_prompt", "prompt_en", "caption", "text")
# If a table has none of those, its prompts may be in a single column named like video_prompt, Scene prompt or promptText.
# - The lookahead excludes the names of negative (also n_prompt), enhanced and unconditional prompts.
# - After a space only the singular matches, because a text such as "My prompts" is a table's title.
PROMPT_LIKE_COLUMN = re.compile(
    r"(?!n[ _-]|enhance|.*(neg|uncond))(?:[\w.-]*(prompt|caption)s?|[\w.-]+ (prompt|caption))(?:[ _-]?(text|en))?",
    re.IGNORECASE,
)
# For each request field, a string of the other column names that mean it, separated by spaces. Ambiguous names are left out.
COLUMN_ALIASES = {
    "custom_id": "id",
    "negative_prompt": "negative neg_prompt n_prompt negative_prompts",
    "num_frames": "frames frame_num",
    "seconds": "duration",
    "fps": "frame_rate",
    "size": "resolution",
    "num_inference_steps": "steps num_steps inference_steps sampling_steps sample_steps",
    "guidance_scale": "cfg cfg_scale guidance",
    "input_reference": "image image_path image_file image_url img_path input_image first_frame photo picture",
    "last_frame": "last_frame_path last_image",
    "reference_images": "reference_image",
    "sound": "audio_path",
}
# The field that each alternative column name means.
SYNONYMS = {
    **{name: field for field, names in COLUMN_ALIASES.items() for name in names.split()},
    # Also the field names of other video APIs.
    **{name: rule.ours for name, rule in other_clients.FIELDS.items() if isinstance(rule, Synonym)},
}
# The request fields that a column may set.
COLUMN_FIELDS = {
    *("custom_id", "size", "aspect_ratio", "sound_volume", *MEDIA_NAMES),
    *(VideoFields.model_fields.keys() - {"metadata"}),  # excluded: data sets use that column name for anything
    # Each pipeline's fields, under the names that clients use (RENAMED), without those that clients cannot set (INTERNAL).
    *(RENAMED.get(name, name) for each in PIPELINES.values() for name in each.model_fields if name not in INTERNAL),
    # The fields of other video APIs, without those that never change the video (Neutral, Ignored), such as `style` and
    # `quality`. A column with such a name holds the user's own data.
    *(name for name, rule in other_clients.FIELDS.items() if not isinstance(rule, Neutral | Ignored)),
}
# The fields whose cells stay strings.
TEXT_FIELDS = {
    *("prompt", "custom_id", "webhook_url", "user", "input_reference"),
    *(each.name for each in fields(VideoSettings) if str in get_args(each.type)),
}
# What pandas, R, databases and spreadsheets write into an empty cell.
NULLS = {"null", "NULL", "None", "nan", "NaN", "NA", "<NA>", "N/A", "n/a", "#N/A", "\\N"}
# A number as people type it: with a decimal point or comma, and perhaps spaces between thousands.
NUMBER = re.compile(r"-?(\d+|\d{1,3}( \d{3})+)([.,]\d+)?")
# An ambiguous number: a seed of 1,000 may be 1 or 1000. No float field reaches a thousand, so there 23,976 means 23.976.
THOUSANDS_COMMA = re.compile(r"-?[1-9]\d{0,2},\d{3}")
THOUSANDS_POINT = re.compile(r"[1-9]\d{0,2}\.000")  # such as 1.000, which would pass for the integer 1
SCIENTIFIC_NUMBER = re.compile(r"\d[.,]\d+[Ee]\+\d+")  # how spreadsheets write a long number
# The fields that take floats.
FRACTIONS = {
    *(each.name for each in fields(VideoSettings) if float in get_args(each.type)),
    *(
        RENAMED.get(name, name)
        for each in PIPELINES.values()
        for name, field in each.model_fields.items()
        if "float" in str(field.annotation)
    ),
}
RATIO_AS_TIME = re.compile(r"(?:PT)?0?(\d+)[:H]0?(\d+)[:M]00S?")  # what spreadsheets make of 16:9
IMAGE_ENDING = r"\.(?:png|jpe?g|jfif|webp|avif|hei[cf]|bmp|tiff?)"
MEDIUM_ENDING = rf"(?:{IMAGE_ENDING}|\.(?:mp4|mov|webm|mkv|wav|mp3))"
# An image's file name at the end of a cell or of a list element, or an image's data URL.
IMAGE_FILE = re.compile(rf"""(?<=\S){IMAGE_ENDING}(?:\s*$|['",;|?])|data:image/""", re.IGNORECASE)
IMAGE_COLUMN = re.compile(r"image|img|photo|picture|frame")  # matches the name of a column that may hold images
LIKE_A_TYPO = 0.75  # the similarity from which a name counts as a misspelt field: one wrong letter in four


def field_of(column: str, plugin_fields: Container[str] = ()) -> str:
    """Return the field that a column's name means. The `plugin_fields` come before the synonyms of other fields."""
    name = _as_the_api_spells(column)
    if column in plugin_fields:
        return column
    return name if name in plugin_fields else SYNONYMS.get(name, name)


@cache
def _as_the_api_spells(column: str) -> str:
    """Return a name in small letters with underscores: people write `Negative prompt` or `numFrames`."""
    words = re.findall(r"[^\W_]+", re.sub(r"(?<=[a-z]{2})(?=[A-Z])", " ", column))
    return "_".join(words).lower() or column


def resembled_field(name: str, *, beside: Collection[str]) -> str | None:
    """Return the field that an unknown column may mean, unless the row has that field `beside` it."""
    return next((field for field in _similar_fields(name) if field not in beside), None)


@cache
def _similar_fields(name: str) -> list[str]:
    called_so = [field for field, others in FIELD_SYNONYMS.items() if name in others.split()]
    alike = [each for each in (*COLUMN_FIELDS, *SYNONYMS) if each[:1] == name[:1] and abs(len(each) - len(name)) <= 1]
    misspelt = get_close_matches(name, alike, n=1, cutoff=LIKE_A_TYPO)
    meant = (SYNONYMS.get(each, each) for each in (*called_so, *misspelt))
    return [field for field in meant if field in COLUMN_FIELDS and field != "custom_id"]


def names_image(column: str, cell: Any) -> bool:
    """Return whether a cell has the file or the URL of an image, or a list of them."""
    text = str(cell)
    return bool(IMAGE_FILE.search(text) or (URL.match(text) and IMAGE_COLUMN.search(field_of(column))))


def is_blank(field: str, cell: Any) -> bool:
    """Return whether a cell says nothing, so that an option may fill it in."""
    if not isinstance(cell, str):
        return cell is None or (isinstance(cell, float) and math.isnan(cell))
    if not cell.strip():
        return field != "negative_prompt"  # which turns the model's own off
    return cell in NULLS and field not in ("prompt", "custom_id")


def read_cell(field: str, cell: Any) -> tuple[str, Any]:
    """Return the field and the value that a cell stands for. Raises InvalidRequestError."""
    if not isinstance(cell, str):
        return field, cell
    if field == "size" and (RESOLUTION.fullmatch(cell.lower()) or cell.lower() in NAMED_RESOLUTIONS):
        return "resolution", cell
    if field == "aspect_ratio" and (time := RATIO_AS_TIME.fullmatch(cell)):
        return field, f"{time[1]}:{time[2]}"
    if field in TEXT_FIELDS:
        return field, cell
    if field in ("lora", "loras") and not cell.startswith(("[", "{")):
        chosen = (read_lora(each.replace(",", ".")) for each in re.split(r";|,(?!\d)", cell) if each.strip())
        return "loras", [{"name": name.strip(), "scale": scale} for name, scale in chosen]
    # Spreadsheets write TRUE, and in many countries 2,5.
    if cell.lower() in ("true", "false"):
        return field, cell.lower() == "true"
    number = NUMBER.fullmatch(unicodedata.normalize("NFKC", cell))
    if field == "seed" and THOUSANDS_POINT.fullmatch(cell):
        raise InvalidRequestError(f"has the seed {cell}, whose point may mark decimals or thousands; write it without a point")
    if field == "seed" and SCIENTIFIC_NUMBER.fullmatch(cell):
        raise InvalidRequestError(f"has the seed {cell}, which may have lost digits; format its column as text, and write all digits")
    if number and field not in FRACTIONS and THOUSANDS_COMMA.fullmatch(number[0]):
        return field, cell
    try:
        return field, json.loads(number[0].replace(" ", "").replace(",", ".") if number else cell)
    except ValueError:
        return field, cell
