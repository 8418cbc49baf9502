"""Extract a one-line cause from a Ray Serve status message, or from the end of a container's log."""

import re

COLOUR = re.compile(r"\x1b\[[\d;]*m")  # ANSI colour codes
# The last line of a traceback, or an error of `aiprod`. Ray's own wrappers only name the call that has failed.
RAISED = re.compile(r"^(?:aiprod: |(?!ray\.exceptions\.RayTaskError)(?:\w+\.)*(?=\w*(?:Error|Exception): ))(.+)", re.MULTILINE)
LONGEST = 500  # max characters of a cause


def cause_in(message: str) -> str:
    """Return the last error that a message names, or else all of it."""
    plain = COLOUR.sub("", message)
    *_, cause = plain, *RAISED.findall(plain)
    line = " ".join(cause.split())
    return line if len(line) <= LONGEST else f"{line[:LONGEST]}…"
