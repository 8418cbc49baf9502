"""Translate AIPROD's calls into the inputs of the model JoyAI-Echo, which runs as a modular pipeline of diffusers.

The base class `Inputs`, in `inputs.py`, documents each method and its parameters.
"""

from collections.abc import Callable
from pathlib import Path
from typing import Any

import torch
from diffusers.modular_pipelines.echo.denoise import DEFAULT_ECHO_SIGMAS
from torch import Tensor

from aiprod_components.architectures.hf.networks import load_tokenizer
from aiprod_components.architectures.modular.inputs import DecodedMedia, Inputs, Values
from aiprod_components.calls import Sample


class EchoInputs(Inputs):
    """JoyAI-Echo's inputs. Each `for_*` method returns values under the names that the pipeline's steps ("blocks") expect."""

    def load_text_parts(self, part: Callable[[str], Path], encoder: Any, *, device: torch.device) -> Values:
        return {"tokenizer": load_tokenizer(part("tokenizer"))}

    def for_prompt(self, prompt: str) -> Values:
        return {"prompt": prompt}

    def for_media(self, media: DecodedMedia) -> Values:
        # Echo calls reference images "memory images".
        return {"image": media.first_frame, "memory_images": list(media.reference_images)}

    def for_sampling(self, call: Sample, encoded: Values) -> Values:
        return {"sigmas": DEFAULT_ECHO_SIGMAS, "frame_rate": call.video.frame_rate}

    def scale_pixels(self, pixels: Tensor) -> Tensor:
        return pixels * 2 - 1  # from [0, 1] to the VAE's range, [-1, 1]


INPUTS: Inputs = EchoInputs()
