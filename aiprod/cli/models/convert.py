"""Implement `aiprod convert`, which turns a single-file LTX-2 checkpoint into a diffusers folder that can be served.

It also converts torchvision's RAFT weights, and adds them to a model's folder.
"""

from collections.abc import Mapping
from pathlib import Path
from typing import Annotated

import typer
from rich.progress import BarColumn, DownloadColumn, Progress, TextColumn, TimeElapsedColumn

from aiprod.cli.exits import AsJson, err, print_result
from aiprod.cli.interrupts import killed_if_stuck
from aiprod_components.errors import InvalidRequestError

COLUMNS = (TextColumn("{task.description}"), BarColumn(), DownloadColumn(), TimeElapsedColumn())  # the layout of the progress bar

Source = Annotated[Path, typer.Argument(help="The checkpoint, a .safetensors file; or weights of RAFT, a .pth file.", show_default=False)]
Folder = Annotated[
    Path, typer.Argument(help="The folder to write. It must not exist; for RAFT, that of a family's weights.", show_default=False)
]
Base = Annotated[Path | None, typer.Option("--from", help="A diffusers folder of LTX-2 2.0 for the parts that the file lacks.")]
Variant = Annotated[str | None, typer.Option(help="dev or distilled. [default: from the file's name]")]
ExpectedVersion = Annotated[
    str | None, typer.Option("--version", help="The version that you expect: 2.0, 2.3 or 2.5. Another one is an error.")
]


def convert(
    source: Source, folder: Folder, base: Base = None, variant: Variant = None, version: ExpectedVersion = None, as_json: AsJson = False
) -> None:
    """Turn a single-file LTX-2 checkpoint into a diffusers folder; it must be of version 2.0.

    Or add torchvision's RAFT (raft_large or raft_small) to the folder of a family's weights, which then estimates optical flow with it.
    """
    if source.is_dir():
        raise InvalidRequestError(f"{source} is a folder, not a file; a diffusers folder can be served without conversion", field="source")
    if not source.is_file():
        raise InvalidRequestError(f"{source} does not exist; name a .safetensors file", field="source")
    if source.suffix == ".pth":
        _convert_raft(source, folder, {"from": base, "variant": variant, "version": version})
        print_result(folder, {"output": str(folder)}, as_json=as_json)
        return
    if source.suffix != ".safetensors":
        raise InvalidRequestError(f"{source} is not a .safetensors file; download the checkpoint in that format", field="source")
    from aiprod_components.architectures import ARCHITECTURES

    converter = next(each.convert for each in ARCHITECTURES.values() if each.convert is not None)
    with killed_if_stuck(), Progress(*COLUMNS, console=err) as bars:
        bar = bars.add_task("reading", total=None)

        def show(part: str, done: int, total: int) -> None:
            bars.update(bar, description=part, completed=done, total=total)

        lines = converter.load()(source, folder, base=base, variant=variant, version=version, watch=show)
    for line in lines:
        err.say(line)
    print_result(folder, {"output": str(folder)}, as_json=as_json)


def _convert_raft(source: Path, folder: Path, options: Mapping[str, object]) -> None:
    if given := next((name for name, value in options.items() if value is not None), None):
        raise InvalidRequestError(f"--{given} is for LTX-2, and {source} is a .pth file; leave it out", field=given)
    from aiprod_components.models.flow.raft_convert import convert_raft

    size = convert_raft(source, folder)
    err.say(f"{folder / 'raft.safetensors'}: {size}; a family with this folder as its weights now estimates optical flow with it")
