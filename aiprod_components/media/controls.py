"""List the controls of `ic_lora`: the functions that turn reference frames into a control signal, such as edges.

The control `video` leaves frames unchanged, for references that already are the control signal (such as a video to restore).
`flow` brightens rendered optical flow. Three more controls are not in `CONTROLS`, because frames alone are not enough for them:
`tracks` are drawn, `depth` and `pose` need a model.

A function gets a few frames at a time, on the host, and must treat each frame by itself.
"""

from collections.abc import Callable
from importlib import import_module
from typing import TYPE_CHECKING, Any

if TYPE_CHECKING:
    from jaxtyping import UInt8
    from torch import Tensor


def _lazily(module: str, function: str) -> Callable[[Any], Any]:
    """Import a function at its first call: it loads torch, which planning must not import."""

    def see(frames: Any) -> Any:
        return getattr(import_module(f"aiprod_components.media.{module}"), function)(frames)

    return see


CONTROLS: "dict[str, Callable[[UInt8[Tensor, 'B T H W 3']], UInt8[Tensor, 'B T H W 3']]]" = {
    "canny": _lazily("canny", "edge_frames"),
    "flow": _lazily("flow_images", "brighten"),
    "detail": _lazily("control_images", "without_detail"),
    "video": lambda frames: frames,
}
KNOWN = (*CONTROLS, "tracks", "depth", "pose")  # what a LoRA's header can name
