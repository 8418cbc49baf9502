"""Score a text or a picture with a classifier from a `transformers` folder."""

from functools import partial
from pathlib import Path
from typing import Any

import torch
from PIL import Image

from aiprod_components.models.pretrained import load_pretrained

WINDOW, SHARED_TOKENS = 512, 32  # tokens that are read at once, at most; that two windows of a longer text have in common


class Classifier:
    """Making it raises CheckpointError, which names the `option`."""

    def __init__(self, folder: Path, *, reads_text: bool, option: str, device: torch.device) -> None:
        # Slow to import.
        from transformers import AutoImageProcessor, AutoModelForImageClassification, AutoModelForSequenceClassification, AutoTokenizer

        reader = AutoTokenizer.from_pretrained if reads_text else partial(AutoImageProcessor.from_pretrained, backend="pil")
        network = AutoModelForSequenceClassification if reads_text else AutoModelForImageClassification
        what = "a text classifier" if reads_text else "an image classifier"
        self._read, loaded = load_pretrained(folder, reader=reader, network=network.from_pretrained, what=what, option=option)
        self._network: Any = loaded.to(device, torch.float32)
        config = self._network.config
        self.labels: list[str] = [config.id2label[number] for number in range(config.num_labels)]
        self._is_one_of = config.problem_type != "multi_label_classification" and config.num_labels > 1

    @torch.inference_mode()
    def score(self, item: str | Image.Image) -> dict[str, float]:
        """Return each label's score from 0 to 1. A long text is read in windows, of which the highest score counts."""
        inputs = ({name: part.to(self._network.device) for name, part in window.items()} for window in self._windows(item))
        logits = torch.cat([self._network(**window).logits for window in inputs])
        scores = logits.softmax(dim=-1) if self._is_one_of else logits.sigmoid()
        return dict(zip(self.labels, scores.amax(dim=0).tolist(), strict=True))

    def _windows(self, item: str | Image.Image) -> list[dict[str, torch.Tensor]]:
        """Return each window as a batch of its own: not every tokenizer can pad."""
        if not isinstance(item, str):
            side = max(item.size)  # most processors would cut off the sides of a wide frame
            return [dict(self._read(images=item.resize((side, side)), return_tensors="pt"))]
        length = min(self._read.model_max_length, WINDOW)
        cut = self._read(item, truncation=True, max_length=length, stride=min(SHARED_TOKENS, length // 4), return_overflowing_tokens=True)
        names = [name for name in self._read.model_input_names if name in cut]
        return [{name: torch.tensor([cut[name][number]]) for name in names} for number in range(len(cut["input_ids"]))]
