"""Choose the files to upload to the Hugging Face Hub from the folder of a model that the user has pretrained.

Only the listed files are uploaded, since users may keep their captions or checkpoints in the same folder.
"""

import json
import os
import re
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from safetensors.torch import load_file, save

from aiprod_components.architectures import make_family
from aiprod_components.errors import InvalidRequestError
from aiprod_components.families.base import Family
from aiprod_components.families.model_file import FAMILY, LORA_FILES, MAGNITUDES_FILE, MODEL_FILE, TOKENIZER_FILES
from aiprod_components.files.presence import is_file, list_matches
from aiprod_components.hub.repositories import is_named
from aiprod_components.lora.description import REFERENCE_FACTOR, SIDECAR_FIELDS
from aiprod_components.lora.headers import ALPHA_FIELDS, CONFIG_KEY, read_metadata
from aiprod_components.models.text.token_counts import BYTES
from aiprod_components.models.tiny_decoder_file import TINY_DECODER_FILE

MODEL_CARD_FILE = "README.md"  # the model card; training writes it last, so it marks a finished model
REPOSITORY_PLACEHOLDER = b"USER/NAME"  # stands for the repository's name in the model card
# Glob patterns of what is uploaded besides the networks and samples: the model's description, its table for step
# skipping, its tiny decoder, its LoRAs and its tokenizer.
OTHER_FILE_PATTERNS = (MODEL_FILE, MAGNITUDES_FILE, TINY_DECODER_FILE, *LORA_FILES, *TOKENIZER_FILES)
REQUIRED_NETWORKS = ("vae", "text_encoder", "denoiser")  # networks without which no video can be made
OWN_TOKENIZER = "./tokenizer"  # how a config names a tokenizer that lies in the model's folder
# Before a JSON file is uploaded, fields that hold local paths are removed from it. These files are exempt: their keys
# are tokens, and a token such as "file" would be mistaken for such a field.
VOCABULARIES = ("tokenizer.json", "vocab.json", "added_tokens.json")
# Matches the names of the JSON fields in which transformers records local paths, such as `_name_or_path`.
PATH_FIELD = re.compile(r"(.*_)?(path|file|dir)")
# The fields of a LoRA's header that serving reads. All others are removed, since trainers put captions, paths and user names there.
LORA_FIELDS = {*SIDECAR_FIELDS, *ALPHA_FIELDS, CONFIG_KEY, REFERENCE_FACTOR, "family", "phrases", "needs", "format"}


def model_files(folder: Path, *, repository: str) -> dict[str, Path | bytes]:
    """Map each path in the Hugging Face `repository` to what is published there: a local file, or bytes.

    Networks are given as files, so that the upload can stream them. Raises InvalidRequestError for an unfinished
    model, and CheckpointError for a damaged one.
    """
    family = make_family(FAMILY, weights=str(folder.absolute()))
    missing = (
        [MODEL_CARD_FILE] if not (folder / MODEL_CARD_FILE).is_file() else [name for name in REQUIRED_NETWORKS if not family.has(name)]
    )
    if missing:
        raise InvalidRequestError(
            f"{folder} is not finished: it has no {', '.join(missing)}; run the `aiprod train` command that began it again, "
            "which goes on where it stopped",
            field="run",
        )
    _check_tokenizer(family, folder)
    others = sorted(file for pattern in OTHER_FILE_PATTERNS for file in list_matches(folder, pattern))
    model_card = (folder / MODEL_CARD_FILE).read_bytes().replace(REPOSITORY_PLACEHOLDER, repository.encode())
    # Upload only the samples that the model card links to.
    samples = [file for file in sorted(folder.glob("samples/*.mp4")) if os.fsencode(f"samples/{file.name}") in model_card]
    files = [file for file in (*_network_files(family, folder), *others, *samples) if is_file(file) and not file.name.startswith(".")]
    return {MODEL_CARD_FILE: model_card, **{file.relative_to(folder).as_posix(): _without_private(file) for file in files}}


def _without_private(file: Path) -> Path | bytes:
    """Return the file's content without private data, such as local paths and captions.

    If there is nothing to remove, return `file` itself.
    """
    if file.suffix == ".json" and file.name not in VOCABULARIES:
        content = json.loads(file.read_bytes())
        public = _without_paths(content)
        return file if public == content else json.dumps(public, indent=2).encode()
    if file.parent.name == "loras" and not LORA_FIELDS.issuperset(metadata := read_metadata(file)):
        return save(load_file(file), {name: value for name, value in metadata.items() if name in LORA_FIELDS})
    return file


def _without_paths(content: Any) -> Any:
    if not isinstance(content, dict):
        return content
    fields: dict[str, Any] = content
    paths = {name for name, value in fields.items() if value and isinstance(value, str) and PATH_FIELD.fullmatch(name)}
    return {name: _without_paths(value) for name, value in fields.items() if name not in paths}


def _network_files(family: Family, folder: Path) -> Iterator[Path]:
    """Yield config and weights of each network that a stage would load from the folder."""
    networks = {name for stage in family.architecture.stages for name in family.networks_of(stage)}
    for name in sorted(networks):
        if is_file(weights := family.file_of(name, folder)):
            family.describe(name, folder)  # a file that is cut is refused here, not by whoever fetches it
            yield from (weights.with_suffix(".json"), weights)


def _check_tokenizer(family: Family, folder: Path) -> None:
    """Raise InvalidRequestError for a tokenizer that others would not get with the model."""
    tokenizer = family.describe("text_encoder", folder).config["tokenizer"]
    is_inside = tokenizer == OWN_TOKENIZER and (folder / tokenizer).is_dir()
    if not (is_inside or tokenizer == BYTES or is_named(tokenizer)):
        raise InvalidRequestError(
            f"the tokenizer {tokenizer} is not in {folder}; copy its files to {folder / OWN_TOKENIZER}, "
            f'and write "tokenizer": "{OWN_TOKENIZER}" in text_encoder.json',
            field="run",
        )
