"""Get LTX-2's default negative prompt from diffusers, without loading torch into a process that only plans.

A child process imports the prompt once for each version of diffusers, and the text is cached in the user's cache
folder.
"""

import json
import os
import subprocess
import sys
from contextlib import suppress
from functools import cache
from importlib.metadata import PackageNotFoundError, version
from pathlib import Path

from aiprod_components.errors import CheckpointError
from aiprod_components.extras import install_command

# The program that the child process runs.
CHILD_PROGRAM = "import json; from diffusers.pipelines.ltx2.utils import DEFAULT_NEGATIVE_PROMPT as text; print(json.dumps(text))"


@cache
def negative_prompt() -> str:
    """Return the prompt, or an empty string if diffusers is not installed. Raises CheckpointError if importing diffusers fails."""
    try:
        name = f"ltx2-negative-prompt-{version('diffusers')}.json"
    except PackageNotFoundError:
        return ""
    file = Path(os.environ.get("XDG_CACHE_HOME") or "~/.cache").expanduser() / "aiprod" / name
    with suppress(OSError, ValueError):  # the file may be missing, or half written by another process
        return json.loads(file.read_bytes())
    # `-P` keeps Python from importing modules from the current folder.
    child = subprocess.run([sys.executable, "-P", "-c", CHILD_PROGRAM], capture_output=True, text=True, check=False)
    if child.returncode:
        reason = (child.stderr.strip().splitlines() or ["it ended"])[-1]
        raise CheckpointError(f"diffusers cannot be imported ({reason}); install it again with: {install_command('diffusers')}")
    answer = child.stdout.splitlines()[-1]  # the imports may have printed other lines before it
    with suppress(OSError):  # the folder may be read-only
        file.parent.mkdir(parents=True, exist_ok=True)
        file.write_text(answer)
    return json.loads(answer)
