"""Implement `aiprod convert`, which turns a single-file LTX-2 checkpoint into a diffusers folder that can be served.

The command also converts torchvision's weights of RAFT, an optical flow network, and adds them to a model's folder.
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
    Path,
    typer.Argument(help="For LTX-2, a new folder to write. For RAFT, the existing folder of a model's weights.", show_default=False),
]
Base = Annotated[
    Path | None, typer.Option("--from", help="A diffusers folder of LTX-2.0, which supplies the parts that the checkpoint lacks.")
]
Variant = Annotated[str | None, typer.Option(help="dev or distilled. [default: from the file's name]")]
ExpectedVersion = Annotated[
    str | None,
    typer.Option("--version", help="Fail unless the checkpoint has this version of LTX-2. Only 2.0 can be converted."),
]


def convert(
    source: Source, folder: Folder, base: Base = None, variant: Variant = None, version: ExpectedVersion = None, as_json: AsJson = False
) -> None:
    """Turn a single-file LTX-2 checkpoint into a diffusers folder; it must be of version 2.0.

    Or add torchvision's RAFT (raft_large or raft_small) to the folder of a model's weights. The model then uses RAFT for optical flow.
    """
    if source.is_dir():
        raise InvalidRequestError(f"{source} is a folder, not a file; a diffusers folder can be served without conversion", field="source")
    if not source.is_file():
        raise InvalidRequestError(f"{source} does not exist; name a .safetensors file", field="source")
    if source.suffix == ".pth":
        ltx2_options = {"from": base, "variant": variant, "version": version}  # each is refused if it is given
        _convert_raft(source, folder, ltx2_options)
        print_result(folder, {"output": str(folder)}, as_json=as_json)
        return
    if source.suffix != ".safetensors":
        raise InvalidRequestError(f"{source} is not a .safetensors file; download the checkpoint in that format", field="source")
    from aiprod_components.architectures import ARCHITECTURES

    # Only the architecture of LTX-2 has a converter. `load()` below imports it.
    converter = next(each.convert for each in ARCHITECTURES.values() if each.convert is not None)
    with killed_if_stuck(), Progress(*COLUMNS, console=err) as bars:
        bar = bars.add_task("reading", total=None)

        def show(part: str, done: int, total: int) -> None:
            bars.update(bar, description=part, completed=done, total=total)

        messages = converter.load()(source, folder, base=base, variant=variant, version=version, watch=show)
    for message in messages:
        err.say(message)
    print_result(folder, {"output": str(folder)}, as_json=as_json)


def _convert_raft(source: Path, folder: Path, options: Mapping[str, object]) -> None:
    if given := next((name for name, value in options.items() if value is not None), None):
        raise InvalidRequestError(f"--{given} is for LTX-2, and {source} is a .pth file; leave it out", field=given)
    from aiprod_components.models.flow.raft_convert import convert_raft

    size = convert_raft(source, folder)
    err.say(f"{folder / 'raft.safetensors'}: {size}; a family with this folder as its weights now estimates optical flow with it")
