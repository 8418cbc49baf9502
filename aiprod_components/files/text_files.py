"""Read a text file as UTF-8, or as its byte-order mark says. An encoding is never guessed."""

import codecs
import re
from pathlib import Path

from aiprod_components.errors import AiprodError, EncodingError, InvalidRequestError, shown

ErrorType = type[AiprodError]  # the type of the error to raise for a bad file, which the caller chooses
# UTF-32 comes first, because its little-endian mark begins with that of UTF-16.
BYTE_ORDER_MARKS = {
    codecs.BOM_UTF32_LE: "utf-32",
    codecs.BOM_UTF32_BE: "utf-32",
    codecs.BOM_UTF16_LE: "utf-16",
    codecs.BOM_UTF16_BE: "utf-16",
    codecs.BOM_UTF8: "utf-8",
}
# The first bytes of binary files that users may pass instead of text, with what the error calls each.
BINARY_FORMATS = {b"PK\3\4": "a spreadsheet or an archive", b"\xd0\xcf\x11\xe0": "a spreadsheet", b"PAR1": "a Parquet file"}
SAVE_AS_UTF8 = "save it as UTF-8"
MAX_REQUESTS_BYTES = 1_000_000_000  # of a batch's table or a film's file; a server takes far less


def check_text_size(path: Path, *, field: str) -> None:
    """Raise InvalidRequestError for a file of requests that is too large to read, such as a video that was named by mistake."""
    size = path.stat().st_size if path.is_file() else 0
    if size > MAX_REQUESTS_BYTES:
        message = f"{field} must be at most {MAX_REQUESTS_BYTES // 10**6} MB, got {size:,} bytes in {path}; name a text file, or split it"
        raise InvalidRequestError(message, field=field)


def read_text(path: str | Path, *, error_type: ErrorType = InvalidRequestError) -> str:
    """Return the text of a file whose encoding the user cannot choose, such as a config.

    `error_type` is the type of the error that is raised if the file cannot be read or decoded.
    """
    data = _read_bytes(path, error_type)
    try:
        return _decode(data, marked_encoding(data) or "utf-8")
    except UnicodeDecodeError as error:
        raise error_type(f"{path}: {_describe(error)}; {SAVE_AS_UTF8}", field=str(path)) from error


def read_user_text(path: str | Path, *, encoding: str | None) -> str:
    """Return the text of prompts, captions or a table. Raises InvalidRequestError, or its subclass EncodingError.

    `encoding` is the user's `--encoding`. It applies only to a file that is not valid UTF-8, because one folder may mix
    encodings: `aiprod data caption` writes UTF-8 captions next to the user's own.
    """
    data = _read_bytes(path, InvalidRequestError)
    if kind := next((kind for begin, kind in BINARY_FORMATS.items() if data.startswith(begin)), None):
        raise InvalidRequestError(f"{path} is {kind}; save it as CSV or plain text", field=str(path))
    marked = marked_encoding(data)
    try:
        return _decode(data, marked or "utf-8")
    except UnicodeDecodeError as error:
        if marked:
            raise EncodingError(f"{path}: {_describe(error)}; correct it there, and {SAVE_AS_UTF8}", field=str(path)) from error
        if encoding is None:
            way_out = f"{SAVE_AS_UTF8}, or name its encoding, such as --encoding windows-1252"
            raise EncodingError(f"{path}: {_describe(error)}; {way_out}", field=str(path)) from error
    try:
        return _decode(data, encoding)
    except UnicodeError as error:
        message = f"{path} is neither in UTF-8 nor in {encoding}; {SAVE_AS_UTF8}, or name another --encoding"
        raise EncodingError(message, field=str(path)) from error


def check_encoding(name: str) -> str:
    """Return the name of an encoding. Raises ValueError if Python knows no such encoding of text."""
    try:
        "a".encode(name)
    except (LookupError, ValueError) as error:
        raise ValueError(f"{shown(name)} is no encoding; name one such as windows-1252, gbk or shift-jis") from error
    return name


def marked_encoding(data: bytes) -> str | None:
    """Return the encoding that a byte-order mark at the beginning names."""
    return next((encoding for mark, encoding in BYTE_ORDER_MARKS.items() if data.startswith(mark)), None)


def same_name(one: str, other: str) -> bool:
    """Tell whether two keys differ in letter case, spaces, hyphens and underscores alone."""
    return one == other or bare_name(one) == bare_name(other) != ""


def bare_name(name: str) -> str:
    """Return the letters and digits of a name, in lower case."""
    return re.sub(r"[\W_]+", "", name).casefold()


def _read_bytes(path: str | Path, error_type: ErrorType) -> bytes:
    try:
        return Path(path).read_bytes()
    except OSError as error:
        raise error_type(f"{path} cannot be read: {error.strerror}; name a text file", field=str(path)) from error


def _decode(data: bytes, encoding: str) -> str:
    """Return a text whose lines end with a line feed. Files that were joined have byte-order marks in the middle too."""
    text = data.decode(encoding)
    if "\0" in text[:2] and text.strip("\0"):  # UTF-16 without a mark would pass for UTF-8
        raise UnicodeDecodeError(encoding, data, 0, 1, "a zero beside the first letter")
    return text.replace("\ufeff", "").replace("\r\n", "\n").replace("\r", "\n")


def _describe(error: UnicodeDecodeError) -> str:
    line = error.object[: error.start].decode(error.encoding, "replace").count("\n") + 1
    return f"line {line} is not in {error.encoding.upper()}"
