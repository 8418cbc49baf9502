"""List the controls: the functions that turn the frames of a reference video into a control signal, such as edges.

The pipeline `ic_lora` (video-to-video with an in-context LoRA) generates a video that follows this signal.

- `canny` draws the edges.
- `flow` takes frames that show optical flow as colours, and brightens them, because a VAE turns dark colours into black.
- `detail` removes the fine detail.
- `video` leaves the frames unchanged. It is for references that already are the signal, such as a video to restore.

Three more controls are not in `CONTROLS`, because they cannot be computed from frames alone: `tracks` are drawn from
coordinates, and `depth` and `pose` need a model.

Each function is called on the CPU with a few frames at a time, so it must process each frame independently.
"""

from collections.abc import Callable
from importlib import import_module
from typing import TYPE_CHECKING, Any

if TYPE_CHECKING:
    from jaxtyping import UInt8
    from torch import Tensor


def _lazily(module: str, function: str) -> Callable[[Any], Any]:
    """Return a wrapper that imports `function` from `module` at the first call.

    The module imports torch, and a process that only plans requests must not load torch.
    """

    def call(frames: Any) -> Any:
        return getattr(import_module(f"aiprod_components.media.{module}"), function)(frames)

    return call


CONTROLS: "dict[str, Callable[[UInt8[Tensor, 'B T H W 3']], UInt8[Tensor, 'B T H W 3']]]" = {
    "canny": _lazily("canny", "edge_frames"),
    "flow": _lazily("flow_images", "brighten"),
    "detail": _lazily("control_images", "without_detail"),
    "video": lambda frames: frames,
}
CONTROL_NAMES = (*CONTROLS, "tracks", "depth", "pose")  # all controls that a LoRA file's header can name
