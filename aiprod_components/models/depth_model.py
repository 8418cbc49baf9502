"""Estimate how near each pixel of a frame is, with a depth model from a `transformers` folder."""

from collections.abc import Callable
from functools import lru_cache, partial
from pathlib import Path
from typing import Any

import torch
from jaxtyping import Float, UInt8
from torch import Tensor

from aiprod_components.files.digests import check_as_hashed
from aiprod_components.models.pretrained import load_pretrained

# Model types that predict distance. The others predict inverse distance ("nearness"), unless their config says that
# they are metric.
METRIC_MODEL_TYPES = ("depth_pro", "glpn", "prompt_depth_anything", "zoedepth")
# Weights whose names contain this text may be missing from a checkpoint. In DPT, a common architecture for depth, the
# first fusion layer has no residual input. So published checkpoints leave out its weights for that input.
OPTIONAL_WEIGHTS = "fusion_stage.layers.0.residual_layer1."


class DepthModel:
    """A depth estimation model with its image processor."""

    def __init__(self, network: Any, processor: Any) -> None:
        self._network = network
        self._processor = processor
        kind = getattr(network.config, "depth_estimation_type", None)
        self._predicts_distance = kind == "metric" or (kind is None and network.config.model_type in METRIC_MODEL_TYPES)

    @torch.inference_mode()
    def nearness(self, frames: UInt8[Tensor, "1 T H W 3"], *, watch: Callable[[], None]) -> Float[Tensor, "1 T H W"]:
        """Return each pixel's inverse depth, estimated for each frame separately.

        `watch` is called before every frame, and may raise an error to stop the work.
        """
        predictions: list[Tensor] = []
        for frame in frames[0]:
            watch()
            inputs = self._processor(images=[frame.numpy()], return_tensors="pt").to(self._network.device, self._network.dtype)
            # The second argument is the size that the prediction is resized to: the frame's own height and width.
            (result,) = self._processor.post_process_depth_estimation(self._network(**inputs), [tuple(frame.shape[:2])])
            predictions.append(result["predicted_depth"].float().cpu())
        depth = torch.stack(predictions)[None]
        return 1 / depth.clamp(min=1e-3) if self._predicts_distance else depth  # the clamp avoids a division by zero


@lru_cache(maxsize=1)
def load_depth_model(folder: Path, device: torch.device) -> DepthModel:
    """Load the model and its image processor from a local folder. Raises CheckpointError if the folder is unusable."""
    from transformers import AutoImageProcessor, AutoModelForDepthEstimation

    check_as_hashed(folder)
    processor, network = load_pretrained(
        folder,
        reader=partial(AutoImageProcessor.from_pretrained, backend="pil"),
        network=AutoModelForDepthEstimation,
        what="a depth estimation model with its image processor",
        option="depth_estimator",
        unused=OPTIONAL_WEIGHTS,
    )
    return DepthModel(network.to(device), processor)
