"""Translate AIPROD's calls into the inputs that the model MiniMax-H3 expects.

H3 runs as a modular pipeline of diffusers, whose steps are called "blocks". The interface `Inputs` in `inputs.py`
documents the methods and their parameters.
"""

from collections.abc import Callable
from dataclasses import replace
from pathlib import Path
from typing import Any

import torch
from diffusers.modular_pipelines.minimax_h3.references import MiniMaxH3AudioReference, MiniMaxH3ImageReference, MiniMaxH3VideoReference
from torch import Tensor, nn
from transformers.utils.constants import IMAGENET_DEFAULT_MEAN, IMAGENET_DEFAULT_STD

from aiprod_components.architectures.hf.networks import load_errors, load_tokenizer
from aiprod_components.architectures.modular.h3_clips import encode_reference
from aiprod_components.architectures.modular.inputs import Blocks, DecodedMedia, Inputs, Values
from aiprod_components.architectures.modular.qwen_vision import IMAGE_TOKEN, VIDEO_TOKEN, VisionProcessor
from aiprod_components.calls import Sample
from aiprod_components.errors import InvalidRequestError

USED_HIDDEN_STATE = 50  # the index of the text encoder's hidden state that H3 reads


class H3Inputs(Inputs):
    """Makes MiniMax-H3's inputs. Each `for_*` method returns values under the names that H3's blocks expect."""

    def load_text_parts(self, part: Callable[[str], Path], encoder: Any, *, device: torch.device) -> Values:
        # `part(name)` returns the model's subfolder with that name.
        tokenizer = load_tokenizer(part("tokenizer"))
        processor = VisionProcessor(tokenizer)
        with load_errors(part("processor")):
            processor.read_settings(part("processor"), device=device, dtype=encoder.dtype)
        # To save memory, make the encoder keep only USED_HIDDEN_STATE.
        encoder.base_model.language_model.register_forward_pre_hook(_keep_one_state, with_kwargs=True)
        return {"tokenizer": tokenizer, "processor": processor}

    def for_prompt(self, prompt: str) -> Values:
        reserved = [token for token in (IMAGE_TOKEN, VIDEO_TOKEN) if token in prompt]
        if reserved:
            way_out = "name an image as <Picture 1>, and a video as <Video 1>"
            raise InvalidRequestError(f"prompt has {reserved[0]}, which the model reserves; {way_out}", field="prompt")
        return {"prompt": prompt}

    def for_media(self, media: DecodedMedia) -> Values:
        references = [
            *map(MiniMaxH3ImageReference, media.reference_images),
            *(MiniMaxH3VideoReference(each.frames, audio=each.audio) for each in media.videos),
            *map(MiniMaxH3AudioReference, media.audios),
        ]
        if references:
            return {"references": references}
        frames = {"image": media.first_frame, "last_image": media.last_frame}
        return {name: frame for name, frame in frames.items() if frame is not None}

    def prepare_media(self, blocks: Blocks, inputs: Values) -> Values:
        """Run the blocks that normalize the media, but leave the frames of reference videos unchanged.

        The videos were resized when they were decoded, and their sizes were rounded. Because of the rounding, the blocks
        would resize some videos again, or refuse them. So the blocks get a one-pixel stand-in for each video, and the
        real frames are put back afterwards.
        """
        if (references := inputs.get("references")) is None:
            return blocks.run(inputs)
        stand_ins = [replace(each, frames=each.frames[:1, :1, :1]) if each.kind == "video" else each for each in references]
        outputs = blocks.run(inputs | {"references": stand_ins})
        for read, normalized in zip(references, outputs["normalized_references"], strict=True):
            if read.kind == "video":
                normalized.frames = read.frames
        return outputs

    def encode_media(self, blocks: Blocks, values: Values, watch: Callable[[], None]) -> Values:
        """Encode images and all audio with the pipeline's block, and videos with `encode_reference`, which needs less memory.

        The videos' latents follow those of the images.
        """
        if (references := values.get("normalized_references")) is None:
            return blocks.run(values)
        others = [each for each in references if each.kind == "image"]
        others += [MiniMaxH3AudioReference(each.audio) for each in references if each.has_audio]
        outputs = blocks.run(values | {"normalized_references": others})
        outputs["condition_latents"] += [
            encode_reference(blocks.pipeline, each.frames, watch=watch) for each in references if each.kind == "video"
        ]
        return outputs | {"reference_kinds": [(each.kind, each.has_audio) for each in references]}

    def for_sampling(self, call: Sample, encoded: Values) -> Values:
        references = [_empty_reference(*each) for each in encoded.get("reference_kinds", ())]
        levels = call.num_inference_steps + 1  # H3 counts the final 0 too
        return {"num_inference_steps": levels, "normalized_references": references}

    def scale_pixels(self, pixels: Tensor) -> Tensor:
        mean = pixels.new_tensor(IMAGENET_DEFAULT_MEAN).view(3, 1, 1, 1)
        deviation = pixels.new_tensor(IMAGENET_DEFAULT_STD).view(3, 1, 1, 1)
        return (pixels - mean) / deviation


def _empty_reference(kind: str, has_audio: bool) -> object:
    """Return what the layout reads of a reference, so that its pixels and samples need not travel."""
    nothing = torch.empty(0)
    if kind == "video":
        return MiniMaxH3VideoReference(nothing, audio=nothing if has_audio else None)
    return MiniMaxH3AudioReference(nothing) if has_audio else MiniMaxH3ImageReference(nothing)


def _keep_one_state(_: nn.Module, args: tuple[Any, ...], kwargs: dict[str, Any]) -> tuple[tuple[Any, ...], dict[str, Any]]:
    """Have transformers keep only the state that is read. All 52 take 0.5 MB a token, which is 35 GB for nine images."""
    return args, kwargs | {"output_hidden_states": [USED_HIDDEN_STATE]}


INPUTS: Inputs = H3Inputs()
