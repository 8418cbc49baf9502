"""Load a tokenizer, and refuse a folder that lacks its vocabulary.

For such a folder, `transformers` would silently make a tokenizer that knows no word.
"""

from pathlib import Path
from typing import Any

from aiprod_components.errors import CheckpointError
from aiprod_components.files.unfinished_downloads import check_download

TOKENIZER_FILE = "tokenizer.json"  # a complete tokenizer of any kind, with its vocabulary
SETTINGS_FILES = ("tokenizer_config.json", "special_tokens_map.json", "added_tokens.json", "chat_template.jinja")
# Separate vocabulary files, which are read only if `TOKENIZER_FILE` is missing.
VOCABULARY_FILES = ("*.model", "vocab.json", "vocab.txt", "merges.txt", "tekken.json")


def read_tokenizer(folder: Path | str, **options: Any) -> Any:
    """Load a tokenizer without running code from the folder. Raises CheckpointError, and whatever `transformers` raises."""
    from transformers import AutoTokenizer

    folder = Path(folder)
    vocabulary = (
        [folder / TOKENIZER_FILE]
        if (folder / TOKENIZER_FILE).is_file()
        else [file for pattern in VOCABULARY_FILES for file in folder.glob(pattern)]
    )
    for file in (*vocabulary, *(folder / name for name in SETTINGS_FILES)):
        check_download(file)  # refuses an unfinished download or a git-lfs pointer; a missing file passes
    tokenizer: Any = AutoTokenizer.from_pretrained(folder, **options | {"local_files_only": True, "trust_remote_code": False})
    check_vocabulary(folder, tokenizer)
    return tokenizer


def check_vocabulary(folder: Path, tokenizer: Any) -> None:
    """Raise CheckpointError for a tokenizer that was loaded from a folder without its vocabulary."""
    if not (folder / TOKENIZER_FILE).is_file() and (missing := _find_missing(folder, tokenizer)):
        raise CheckpointError(
            f"{folder} lacks the tokenizer's vocabulary ({TOKENIZER_FILE}, or {' and '.join(missing)}); fetch the whole folder"
        )


def _find_missing(folder: Path, tokenizer: Any) -> list[str]:
    """Return the vocabulary files that the tokenizer's class needs, and that are missing or empty. A byte tokenizer needs none."""
    names: dict[str, str] = tokenizer.vocab_files_names
    needed = [names[key] for key in ("vocab_file", "merges_file") if key in names]
    # `transformers` also accepts a SentencePiece model or `tekken.json`, whichever file name the tokenizer's class expects.
    has_other_form = any(folder.glob("*.model")) or (folder / "tekken.json").is_file()
    if has_other_form and all((folder / name).stat().st_size for name in needed if (folder / name).is_file()):
        return []
    return [name for name in needed if not (folder / name).is_file() or not (folder / name).stat().st_size]
