"""Find the joints of the person in each frame, with a ViTPose model from a `transformers` folder."""

from collections.abc import Callable
from functools import lru_cache, partial
from pathlib import Path
from typing import Any

import torch
from jaxtyping import Float, UInt8
from torch import Tensor

from aiprod_components.errors import CheckpointError
from aiprod_components.files.digests import check_as_hashed
from aiprod_components.models.pretrained import load_pretrained

JOINTS = 17  # the number of keypoints in the COCO dataset's skeleton
MIN_SCORE = 0.3  # min confidence at which a joint counts as found


class PoseModel:
    """A pose estimation model with its image processor."""

    def __init__(self, network: Any, processor: Any) -> None:
        self._network = network
        self._processor = processor

    @torch.inference_mode()
    def joints(self, frames: UInt8[Tensor, "1 T H W 3"], *, watch: Callable[[], None]) -> Float[Tensor, "T 17 2"]:
        """Return x and y of each joint in pixels, or nan where it is not found.

        `watch` is called before every frame, and may raise an error to stop the work.
        """
        found = list[Tensor]()
        device = self._network.device
        # The processor takes a list of boxes (x, y, width, height) for each image. The person's box is the whole frame.
        boxes = [[[0, 0, frames.shape[3], frames.shape[2]]]]
        # ViTPose++ has an expert for each dataset that it was trained on. Index 0 selects COCO's expert.
        coco = torch.zeros(1, dtype=torch.long, device=device)
        for frame in frames[0]:
            watch()
            inputs = self._processor(images=[frame.numpy()], boxes=boxes, return_tensors="pt").to(device, self._network.dtype)
            answer = self._network(**inputs, dataset_index=coco)
            answer.heatmaps = answer.heatmaps.float()
            ((person,),) = self._processor.post_process_pose_estimation(answer, boxes=boxes)  # one image with one box
            found.append(person["keypoints"].where(person["scores"][:, None] >= MIN_SCORE, torch.nan))
        return torch.stack(found)


@lru_cache(maxsize=1)
def load_pose_model(folder: Path, device: torch.device) -> PoseModel:
    """Load the model and its image processor from a local folder. Raises CheckpointError if the folder is unusable."""
    from transformers import AutoImageProcessor, VitPoseForPoseEstimation

    check_as_hashed(folder)  # refuse files that have changed since the server started and hashed them
    processor, network = load_pretrained(
        folder,
        reader=partial(AutoImageProcessor.from_pretrained, backend="pil"),
        network=VitPoseForPoseEstimation,
        what="a ViTPose model with its image processor",
        option="pose_estimator",
    )
    if network.config.num_labels != JOINTS:
        raise CheckpointError(f"pose_estimator {folder} finds {network.config.num_labels} joints; name a model of COCO's {JOINTS}")
    return PoseModel(network.to(device), processor)
