"""Extract the cause of a failure, as one line, from a Ray Serve status message or from the end of a container's log."""

import re

COLOUR = re.compile(r"\x1b\[[\d;]*m")  # ANSI colour codes
# Matches two kinds of lines, and captures the cause:
#     some.module.SomeError: text   the last line of a traceback; captures "SomeError: text"
#     aiprod: text                  an error that the command `aiprod` has printed; captures "text"
# Ray's RayTaskError is skipped, because it only names the call that has failed.
ERROR_LINE = re.compile(r"^(?:aiprod: |(?!ray\.exceptions\.RayTaskError)(?:\w+\.)*(?=\w*(?:Error|Exception): ))(.+)", re.MULTILINE)
MAX_CHARACTERS = 500  # max characters of a cause


def cause_in(message: str) -> str:
    """Return the last error line in a message, or the whole message if it has none, shortened to one line."""
    plain = COLOUR.sub("", message)
    error_lines = ERROR_LINE.findall(plain)
    cause = error_lines[-1] if error_lines else plain
    line = " ".join(cause.split())
    return line if len(line) <= MAX_CHARACTERS else f"{line[:MAX_CHARACTERS]}…"
