"""Count the tokens of a prompt without loading the text encoder, whose libraries take seconds to import."""

from collections.abc import Callable
from functools import cache
from pathlib import Path

from aiprod_components.errors import CheckpointError, repair_hint

BYTES = "bytes"  # names the built-in tokenizer, which makes a token of each byte; any other tokenizer is named by its folder


def locate_tokenizer(tokenizer: str, folder: Path | None) -> str:
    """Resolve the `tokenizer` that a config in `folder` names. A path that begins with "./" is relative to that folder."""
    if folder is None or not tokenizer.startswith("./"):
        return tokenizer
    in_folder = (folder / tokenizer).absolute()
    # There is one exception. A folder without model.json is not a complete model. Its config may still have the path
    # from the training recipe, and that path is relative to the working directory.
    is_in_working_directory = not in_folder.exists() and not (folder / "model.json").exists() and Path(tokenizer).is_dir()
    return tokenizer if is_in_working_directory else str(in_folder)


def count_tokens(text: str, tokenizer: str) -> int:
    """Return how many tokens a text has. `tokenizer` is "bytes" or a folder. Raises CheckpointError for an unreadable folder."""
    # The byte tokenizer adds one end token.
    return len(text.encode()) + 1 if tokenizer == BYTES else _counter(Path(tokenizer))(text)


def has_readable_tokenizer(folder: Path) -> bool:
    """Return whether a folder has a tokenizer in one of the forms that are read here."""
    return any(next(folder.glob(name), None) for name in ("tokenizer.json", "merges.txt", "*.model"))


@cache
def _counter(folder: Path) -> Callable[[str], int]:
    try:
        if (file := folder / "tokenizer.json").is_file():
            from tokenizers import Tokenizer

            fast_tokenizer = Tokenizer.from_file(str(file))
            fast_tokenizer.no_truncation()
            fast_tokenizer.no_padding()
            return lambda text: len(fast_tokenizer.encode(text).ids)
        if (merges := folder / "merges.txt").is_file():
            from tokenizers import ByteLevelBPETokenizer

            bpe_tokenizer = ByteLevelBPETokenizer(str(folder / "vocab.json"), str(merges))
            return lambda text: len(bpe_tokenizer.encode(text).ids)
        from sentencepiece import SentencePieceProcessor  # pyright: ignore[reportMissingImports]

        pieces = SentencePieceProcessor(model_file=str(min(folder.glob("*.model"))))
        return lambda text: len(pieces.encode(text)) + 1  # plus the start or end token
    except Exception as error:  # the libraries raise anything for a damaged file
        raise CheckpointError(f"{folder} has no readable tokenizer ({error})", hint=repair_hint(Path(folder))) from error
