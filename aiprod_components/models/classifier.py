"""Score a text or an image with a classifier that is stored in the format of `transformers`, such as for moderation."""

import json
from functools import partial
from importlib.util import find_spec
from pathlib import Path
from typing import Any

import torch
from PIL import Image

from aiprod_components.errors import UnsupportedOptionError
from aiprod_components.models.pretrained import load_pretrained
from aiprod_components.models.text.tokenizer_files import read_tokenizer

# A long text is classified in overlapping windows.
WINDOW_TOKENS = 512  # max tokens in a window
OVERLAP_TOKENS = 32  # tokens that two consecutive windows share


class Classifier:
    """A text or image classifier.

    `option` is the name of the setting that chose `folder`, for error messages.
    The constructor raises CheckpointError or UnsupportedOptionError.
    """

    def __init__(self, folder: Path, *, reads_text: bool, option: str, device: torch.device) -> None:
        if not reads_text and _is_timm_model(folder) and find_spec("timm") is None:
            raise UnsupportedOptionError(
                f"{option} {folder} is a timm model, and timm is not installed; run `pip install timm torchvision` "
                "where the moderator runs, with torchvision from the same index as torch"
            )
        # Imported here, because the import is slow.
        from transformers import AutoImageProcessor, AutoModelForImageClassification, AutoModelForSequenceClassification

        load_preprocessor = read_tokenizer if reads_text else partial(AutoImageProcessor.from_pretrained, backend="pil")
        network_class = AutoModelForSequenceClassification if reads_text else AutoModelForImageClassification
        expected = "a text classifier" if reads_text else "an image classifier"  # for the error if the folder holds something else
        self._preprocessor, loaded = load_pretrained(folder, reader=load_preprocessor, network=network_class, what=expected, option=option)
        self._network: Any = loaded.to(device, torch.float32)
        config = self._network.config
        self.labels: list[str] = [config.id2label[number] for number in range(config.num_labels)]
        # Whether exactly one label applies to an input, so that the scores add up to 1.
        self.is_exclusive = config.problem_type != "multi_label_classification" and config.num_labels > 1

    @torch.inference_mode()
    def score(self, item: str | Image.Image) -> list[dict[str, float]]:
        """Return each label's score from 0 to 1, for an image or for each window of a text."""
        inputs = ({name: part.to(self._network.device) for name, part in window.items()} for window in self._windows(item))
        logits = torch.cat([self._network(**window).logits for window in inputs])
        # Turn infinite logits into NaN. An overflow to -inf would otherwise look like a valid score of 0.
        logits = logits.where(logits.isfinite(), torch.nan)
        scores = logits.softmax(dim=-1) if self.is_exclusive else logits.sigmoid()
        return [dict(zip(self.labels, window, strict=True)) for window in scores.tolist()]

    def _windows(self, item: str | Image.Image) -> list[dict[str, torch.Tensor]]:
        """Return each window as a separate batch, because not every tokenizer can pad the windows to one length."""
        if not isinstance(item, str):
            side = max(item.size)  # most processors would cut off the sides of a wide frame
            return [dict(self._preprocessor(images=item.resize((side, side)), return_tensors="pt"))]
        length = min(self._preprocessor.model_max_length, WINDOW_TOKENS)
        cut = self._preprocessor(
            item, truncation=True, max_length=length, stride=min(OVERLAP_TOKENS, length // 4), return_overflowing_tokens=True
        )
        names = [name for name in self._preprocessor.model_input_names if name in cut]
        return [{name: torch.tensor([cut[name][number]]) for name in names} for number in range(len(cut["input_ids"]))]


def _is_timm_model(folder: Path) -> bool:
    try:
        return "pretrained_cfg" in json.loads((folder / "config.json").read_bytes())
    except OSError, TypeError, ValueError:
        return False  # loading says what is wrong
