"""Run diffusers' own pipeline of MiniMax-H3, whole."""

import hashlib
from importlib.util import find_spec

import torch
import transformers
from diffusers import ModularPipeline

from aiprod_components.architectures.modular.kinds import H3
from aiprod_components.architectures.modular.qwen_vision import VisionProcessor
from aiprod_components.devices.detection import CPU
from tests.support.components.architectures.diffusers.asking import PROMPT, SEED

STEPS = 3
BODY = {"prompt": PROMPT, "seed": SEED, "size": "96x64", "num_inference_steps": STEPS}


def load_processor(folder, tokenizer):
    """Return Qwen3-VL's own processor, or ours without torchvision, which that needs."""
    if find_spec("torchvision"):
        return transformers.Qwen3VLProcessor.from_pretrained(folder / "processor")
    processor = VisionProcessor(tokenizer)
    processor.read_settings(folder / "processor", device=CPU, dtype=torch.float32)
    return processor


def load_original(folder, dtype=torch.float32):
    pipeline = ModularPipeline.from_pretrained(str(folder))
    names = [*H3.networks, *H3.loop.scheduler_classes, "tokenizer"]
    pipeline.load_components(names, pretrained_model_name_or_path=str(folder), dtype=dtype)
    pipeline.update_components(processor=load_processor(folder, pipeline.tokenizer))
    pipeline.set_progress_bar_config(disable=True)
    for name in H3.networks:
        for weight in getattr(pipeline, name).requires_grad_(False).parameters():
            weight.data = weight.data.clone()  # some CPUs round products by where a file lies in memory
    return pipeline


def run_original(pipeline, **inputs):
    """Return the values that it makes for `BODY`."""
    usual = {"prompt": PROMPT, "width": 96, "height": 64, "num_frames": 124, "num_inference_steps": STEPS + 1}
    return pipeline(**usual | inputs, generator=torch.Generator().manual_seed(SEED), output_type="np").values


def frames_digest(values):
    return hashlib.sha256((values["videos"][0] * 255).round().astype("uint8").tobytes()).hexdigest()
