"""Stand-in for ComfyUI's `comfy_api.latest`, as far as the nodes use it: schemas are kept as they are given, progress is written down.

It has only the methods that every supported version has; `test_real_comfyui.py` runs the original.
"""

from dataclasses import dataclass, field
from io import BytesIO
from types import SimpleNamespace
from typing import Any

import av
import torch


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
    """A file and its edits, which later versions have. They are private, and the stream source is without them."""

    def __init__(self, file: str | BytesIO, *, start_time: float = 0, duration: float = 0, crop: tuple[int, ...] | None = None) -> None:
        self.__file, self.__start_time, self.__duration, self.__crop = file, start_time, duration, crop

    def get_stream_source(self) -> str | BytesIO:
        if not isinstance(self.__file, str):
            self.__file.seek(0)
        return self.__file

    def get_components(self) -> Any:
        """As in 0.3.64, frames are neither rotated nor stretched, and lose their times."""
        with av.open(self.get_stream_source(), "r") as container:
            stream = container.streams.video[0]
            start = self.__start_time if self.__start_time >= 0 else max((container.duration or 0) / av.time_base + self.__start_time, 0)
            frames = [frame for frame in container.decode(stream) if 0 <= frame.time - start < (self.__duration or float("inf"))]
            images = torch.stack([torch.from_numpy(frame.to_ndarray(format="rgb24", threads=1)) for frame in frames]) / 255
            x, y, width, height = self.__crop or (0, 0, stream.width, stream.height)
            return SimpleNamespace(images=images[:, y : y + height, x : x + width], frame_rate=stream.average_rate, audio=None)


class VideoFromComponents:
    def __init__(self, components: Any) -> None:
        self.__components = components

    def get_components(self) -> Any:
        return self.__components


class ComfyAPI:
    shown: list[tuple[float, Any]] = []  # noqa: RUF012 - one for all, as ComfyUI's page is

    class Execution:
        async def set_progress(self, value: float, max_value: float, preview_image: Any = None) -> None:
            ComfyAPI.shown.append((value / max_value, preview_image))

    execution: Execution  # 0.3.64 never sets it


class ComfyExtension:
    pass


KINDS = {
    "String": "STRING",
    "Combo": "COMBO",
    "Int": "INT",
    "Float": "FLOAT",
    "Boolean": "BOOLEAN",
    "Image": "IMAGE",
    "Video": "VIDEO",
    "Audio": "AUDIO",
}
io = SimpleNamespace(
    ComfyNode=object, Schema=SimpleNamespace, NodeOutput=NodeOutput, Custom=_type, **{name: _type(kind) for name, kind in KINDS.items()}
)
InputImpl = SimpleNamespace(VideoFromFile=VideoFromFile, VideoFromComponents=VideoFromComponents)
