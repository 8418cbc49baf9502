"""Count how often a denoiser computes its blocks."""

from collections import Counter
from dataclasses import replace
from typing import Any, cast

import torch

from aiprod_components.architectures.ltx2.denoiser import LTX2Denoiser
from aiprod_components.architectures.ltx2.family import LTX2Family
from aiprod_components.architectures.ltx2.network import JointNetwork
from aiprod_components.architectures.ltx2.state import JointState
from aiprod_components.calls import Denoise
from aiprod_components.local import NoProgress
from aiprod_components.pipelines import parse_request
from aiprod_components.tensors import Latents, PromptEmbeds
from testbed.models.tiny_ltx2 import AUDIO_WIDTH, TEXT_WIDTH, WIDTH

CPU = torch.device("cpu")
STEPS = 8
# Without the cache, a perturbed pass takes the blocks before its perturbed one from a larger batch, which rounds differently.
UNSHARED = {"skip_guidance": {"scale": 1.0, "blocks": (0,)}}


class Counting:
    """A denoiser, and how often each of its blocks was computed."""

    def __init__(self, family: LTX2Family) -> None:
        self.family, self.stage = family, LTX2Denoiser(family, device=CPU)
        self.runs: Counter[int] = Counter()
        for number, block in enumerate(self.transformer.transformer_blocks):
            block.register_forward_hook(lambda *_, number=number: self.runs.update([number]))

    @property
    def transformer(self) -> Any:
        return cast(JointNetwork, self.stage._network)._transformer

    def call(self, seed: int = 5, *, steps: int = STEPS, **fields: Any) -> Denoise:
        request = {"prompt": "rain", "num_frames": 9, "height": 64, "width": 64, "seed": seed, "pipeline": "ti2vid_one_stage", **fields}
        request = (UNSHARED if self.family.attention_blocks else {}) | request
        plan = parse_request({"num_inference_steps": steps, **request}, family=self.family).plan(self.family)
        (call,) = (step.call for step in plan.steps if isinstance(step.call, Denoise))
        return replace(call, prompt_embeds=prompt_for(self.family, seed))

    def start(self, seed: int = 5, **fields: Any) -> JointState:
        return self.stage.start(self.call(seed, **fields))

    def step(self, *states: JointState) -> list[JointState]:
        return self.stage.step(states)

    def run(self, seed: int = 5, **fields: Any) -> Latents:
        return cast(Latents, self.stage.run(self.call(seed, **fields), NoProgress()))


def prompt_for(family: LTX2Family, seed: int) -> PromptEmbeds:
    """Random, of sixteen tokens."""
    generator = torch.Generator().manual_seed(seed)
    width, audio_width = (TEXT_WIDTH, TEXT_WIDTH) if family.version.name == "2.0" else (WIDTH, AUDIO_WIDTH)
    embeds, negative, audio, negative_audio = (
        torch.randn(1, 16, each, generator=generator).to(family.dtype) for each in (width, width, audio_width, audio_width)
    )
    mask = torch.ones(1, 16, dtype=torch.bool)
    return PromptEmbeds(embeds, mask, negative, mask, audio, negative_audio)
