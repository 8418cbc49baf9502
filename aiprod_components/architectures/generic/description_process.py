"""Inspect a model's diffusers pipeline, in a child process if this process has not imported torch.

Inspection needs torch, which processes that only plan requests must not load. The result is cached on disk, in the start cache.
"""

import json
import os
import subprocess
import sys
from functools import cache
from pathlib import Path

from pydantic import TypeAdapter

from aiprod_components.architectures.generic.description import Description, Index
from aiprod_components.errors import AiprodError, CheckpointError
from aiprod_components.families.fingerprint import files_in, fingerprint_of
from aiprod_components.plugins.entry_points import digest_of_plugin
from aiprod_components.start_cache import SMALL_ENTRY_BYTES, start_cache

CHILD_TIMEOUT_SECONDS = 900  # the child has to import torch and diffusers
_ARGUMENTS = TypeAdapter(tuple[Path, Index])
_DESCRIPTION = TypeAdapter(Description)


def describe(folder: Path, index: Index) -> Description:
    """Describe the pipeline of a folder. Raises CheckpointError if it cannot be served."""

    @cache
    def run_inspection() -> bytes:
        arguments_json = _ARGUMENTS.dump_json((folder, index))
        return _inspect(arguments_json) if "torch" in sys.modules else _inspect_in_child(arguments_json, folder)

    tables = {"pipeline": index.pipeline, "parts": index.parts, "settings": index.settings}
    key = fingerprint_of(tables | {"plugins": list(map(digest_of_plugin, index.plugins))}, files_in("weights", folder, "*/*config.json"))
    stored = start_cache().fetch(key, lambda: [run_inspection()], size=SMALL_ENTRY_BYTES // 2)
    return _DESCRIPTION.validate_json(run_inspection() if stored is None else bytes(stored))


def _inspect(arguments_json: bytes) -> bytes:
    from aiprod_components.architectures.generic.inspection import inspect_pipeline  # loads torch

    return _DESCRIPTION.dump_json(inspect_pipeline(*_ARGUMENTS.validate_json(arguments_json)))


def _inspect_in_child(arguments_json: bytes, folder: Path) -> bytes:
    # Give the child this process's import path, and no GPU. `-P` keeps the current folder off that path.
    environment = os.environ | {"PYTHONPATH": os.pathsep.join(filter(None, sys.path)), "CUDA_VISIBLE_DEVICES": ""}
    command = [sys.executable, "-P", "-m", __name__]
    try:
        child = subprocess.run(
            command, input=arguments_json, env=environment, capture_output=True, timeout=CHILD_TIMEOUT_SECONDS, check=False
        )
    except subprocess.TimeoutExpired as error:
        raise CheckpointError(
            f"the pipeline of {folder} was not imported in {CHILD_TIMEOUT_SECONDS} s", hint="start the model again"
        ) from error
    if child.returncode:
        reason = (child.stderr.decode(errors="replace").strip().splitlines() or ["its process ended"])[-1]
        raise CheckpointError(f"the pipeline of {folder} cannot be imported ({reason})", hint="check the installation with `aiprod doctor`")
    output_json = child.stdout.splitlines()[-1]  # the imports may have printed other lines before it
    if isinstance(refusal := json.loads(output_json), str):
        raise CheckpointError(refusal)
    return output_json


if __name__ == "__main__":
    try:
        printed = _inspect(sys.stdin.buffer.read()).decode()
    except AiprodError as refused:
        printed = json.dumps(refused.message)
    sys.stdout.buffer.write(f"\n{printed}\n".encode())
