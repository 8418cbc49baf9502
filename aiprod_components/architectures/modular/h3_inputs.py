"""The inputs of MiniMax-H3's blocks."""

from pathlib import Path
from typing import Any

import torch
from diffusers.modular_pipelines.minimax_h3.references import MiniMaxH3ImageReference
from torch import Tensor
from transformers import ProcessorMixin, Qwen2VLImageProcessorPil
from transformers.utils.constants import IMAGENET_DEFAULT_MEAN, IMAGENET_DEFAULT_STD

from aiprod_components.architectures.hf.networks import load_errors, load_tokenizer
from aiprod_components.architectures.modular.inputs import Inputs, ReadPictures, Values
from aiprod_components.calls import Sample
from aiprod_components.errors import InvalidRequestError

IMAGE_TOKEN = "<|image_pad|>"
VIDEO_TOKEN = "<|video_pad|>"


class PictureProcessor(ProcessorMixin):
    """Qwen3-VL's processor without its part for videos, which needs torchvision."""

    def __init__(self, image_processor: Any, tokenizer: Any) -> None:
        super().__init__(image_processor, tokenizer)
        self.image_token_id = tokenizer.convert_tokens_to_ids(IMAGE_TOKEN)


class H3Inputs:
    def load_text_parts(self, folder: Path) -> Values:
        tokenizer = load_tokenizer(folder / "tokenizer")
        with load_errors(folder / "processor"):
            pictures = Qwen2VLImageProcessorPil.from_pretrained(folder / "processor", local_files_only=True)
        return {"tokenizer": tokenizer, "processor": PictureProcessor(pictures, tokenizer)}

    def of_prompt(self, prompt: str) -> Values:
        if token := next((each for each in (IMAGE_TOKEN, VIDEO_TOKEN) if each in prompt), None):
            raise InvalidRequestError(f"prompt has {token}, which the model reserves; name a picture as <Picture 1>", field="prompt")
        return {"prompt": prompt}

    def of_pictures(self, pictures: ReadPictures) -> Values:
        if pictures.references:
            return {"references": [MiniMaxH3ImageReference(each) for each in pictures.references]}
        frames = {"image": pictures.first, "last_image": pictures.last}
        return {name: frame for name, frame in frames.items() if frame is not None}

    def of_sampling(self, call: Sample, encoded: Values) -> Values:
        # The layout reads only the kind of each reference, so their pixels do not travel.
        references = [MiniMaxH3ImageReference(torch.empty(0)) for _ in encoded.get("condition_latents", ())]
        levels = call.num_inference_steps + 1  # H3 counts the final 0 too
        return {"num_inference_steps": levels, "normalized_references": references}

    def scale_pixels(self, pixels: Tensor) -> Tensor:
        mean = pixels.new_tensor(IMAGENET_DEFAULT_MEAN).view(3, 1, 1, 1)
        deviation = pixels.new_tensor(IMAGENET_DEFAULT_STD).view(3, 1, 1, 1)
        return (pixels - mean) / deviation


INPUTS: Inputs = H3Inputs()
