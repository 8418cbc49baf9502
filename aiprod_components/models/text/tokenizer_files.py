"""Load a tokenizer only from a folder that has its vocabulary. Without one, `transformers` makes a tokenizer that knows no word."""

from pathlib import Path
from typing import Any

from aiprod_components.errors import CheckpointError
from aiprod_components.files.unfinished_downloads import check_download

WHOLE = "tokenizer.json"  # a complete tokenizer of any kind, with its vocabulary
SETTINGS = ("tokenizer_config.json", "special_tokens_map.json", "added_tokens.json", "chat_template.jinja")
SEPARATE = ("*.model", "vocab.json", "vocab.txt", "merges.txt", "tekken.json")  # vocabulary files, read only if `WHOLE` is missing


def read_tokenizer(folder: Path | str, **options: Any) -> Any:
    """Load a tokenizer, and never the folder's own code. Raises CheckpointError, and whatever the library raises."""
    from transformers import AutoTokenizer

    folder = Path(folder)
    vocabulary = [folder / WHOLE] if (folder / WHOLE).is_file() else [file for pattern in SEPARATE for file in folder.glob(pattern)]
    for file in (*vocabulary, *(folder / name for name in SETTINGS)):
        check_download(file)
    tokenizer: Any = AutoTokenizer.from_pretrained(folder, **options | {"local_files_only": True, "trust_remote_code": False})
    check_vocabulary(folder, tokenizer)
    return tokenizer


def check_vocabulary(folder: Path, tokenizer: Any) -> None:
    """Raise CheckpointError for a tokenizer that was loaded from a folder without its vocabulary."""
    if not (folder / WHOLE).is_file() and (missing := _find_missing(folder, tokenizer)):
        raise CheckpointError(f"{folder} lacks the tokenizer's vocabulary ({WHOLE}, or {' and '.join(missing)}); fetch the whole folder")


def _find_missing(folder: Path, tokenizer: Any) -> list[str]:
    """Return the files that a tokenizer's class needs and lacks. One that reads bytes needs none."""
    names: dict[str, str] = tokenizer.vocab_files_names
    needed = [names[key] for key in ("vocab_file", "merges_file") if key in names]
    has_other_form = any(folder.glob("*.model")) or (folder / "tekken.json").is_file()  # which the library finds by any name
    if has_other_form and all((folder / name).stat().st_size for name in needed if (folder / name).is_file()):
        return []
    return [name for name in needed if not (folder / name).is_file() or not (folder / name).stat().st_size]
