"""Stand-in for ComfyUI's `comfy_api.latest`, as far as the nodes use it: schemas are kept as they are given, progress is written down.

It has only what every supported version has; `test_real_comfyui.py` runs the original.
"""

from dataclasses import dataclass, field
from types import SimpleNamespace
from typing import Any


@dataclass
class Socket:
    """An input or output. `kind` is the type of ComfyUI that may be connected to it."""

    kind: str
    id: str = ""
    options: list[str] | None = None
    optional: bool = False
    more: dict[str, Any] = field(default_factory=dict)


def _type(kind: str) -> Any:
    def socket(id: str = "", *, options: list[str] | None = None, optional: bool = False, **more: Any) -> Socket:
        return Socket(kind, id, options, optional, more)

    return SimpleNamespace(Input=socket, Output=socket)


class NodeOutput:
    def __init__(self, *args: Any) -> None:
        self.args = args


class VideoFromFile:
    """As an output, and as what a node gets."""

    def __init__(self, file: Any) -> None:
        self.data: bytes = file.read()

    def save_to(self, path: str, format: str = "auto", codec: str = "auto") -> None:
        with open(path, "wb") as file:  # noqa: PTH123 - as ComfyUI takes it
            file.write(self.data)


class ComfyAPI:
    shown: list[tuple[float, Any]] = []  # noqa: RUF012 - one for all, as ComfyUI's page is

    class Execution:
        async def set_progress(self, value: float, max_value: float, preview_image: Any = None) -> None:
            ComfyAPI.shown.append((value / max_value, preview_image))

    execution: Execution  # 0.3.64 never sets it


class ComfyExtension:
    pass


KINDS = {"String": "STRING", "Combo": "COMBO", "Int": "INT", "Float": "FLOAT", "Image": "IMAGE", "Video": "VIDEO"}
io = SimpleNamespace(
    ComfyNode=object, Schema=SimpleNamespace, NodeOutput=NodeOutput, Custom=_type, **{name: _type(kind) for name, kind in KINDS.items()}
)
InputImpl = SimpleNamespace(VideoFromFile=VideoFromFile)
Types = SimpleNamespace(VideoContainer=SimpleNamespace(MP4="mp4"), VideoCodec=SimpleNamespace(H264="h264"))
