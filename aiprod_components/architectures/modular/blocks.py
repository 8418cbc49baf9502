"""Run one stage's portion of a diffusers modular pipeline, with only that stage's networks loaded.

A modular pipeline is a sequence of "blocks", such as encoding the prompt or the denoising loop. These are not
transformer blocks.
"""

from collections.abc import Iterable, Mapping
from typing import Any

import torch
from diffusers.modular_pipelines.modular_pipeline import PipelineState
from torch import nn

from aiprod_components.architectures.hf.networks import network_class
from aiprod_components.architectures.modular.family import ModularFamily
from aiprod_components.architectures.modular.inputs import Values
from aiprod_components.devices.detection import CPU
from aiprod_components.values import VideoShape


class StageBlocks:
    """Runs the blocks of one stage, in a modular pipeline that has only the components in `parts`, such as the VAE.

    The blocks run on the device of the networks in `parts`. Without a network, they run on the CPU.
    """

    def __init__(self, family: ModularFamily, stage: str, parts: Mapping[str, Any]) -> None:
        # `family.kind` is the model's row in `kinds.py`. It names the pipeline class, and the blocks of each stage.
        pipeline_class = network_class("diffusers", family.kind.pipeline)
        self._all = network_class("diffusers", pipeline_class.default_blocks_name)()  # the blocks of all stages
        # Nested blocks have dotted names. The block "a.b" belongs to the stage if the stage lists "a" or "a.b".
        self._prefixes = tuple(f"{name}." for name in family.kind.blocks[stage])
        self.pipeline = pipeline_class(blocks=self._all, modular_config_dict=dict(family.settings))
        self.pipeline.update_components(**parts)

    def choose(self, given: Iterable[str]) -> list[Any]:
        """Return the stage's blocks that apply to a request. `given` has the names of the request's inputs."""
        # diffusers chooses blocks by which inputs are present, so True can stand in for each input's value.
        chosen = self._all.get_execution_blocks(**dict.fromkeys(given, True)).sub_blocks
        return [block for name, block in chosen.items() if f"{name}.".startswith(self._prefixes)]

    @torch.inference_mode()
    def run_blocks(self, blocks: Iterable[Any], values: Values) -> PipelineState:
        """Run these blocks in order on the input `values`, and return the pipeline's state afterwards."""
        state = PipelineState(values=dict(values))
        for block in blocks:
            _, state = block(self.pipeline, state)
        return state

    def run(self, values: Values) -> Values:
        """Run all of the stage's blocks, and return the outputs that they declare."""
        blocks = self.choose(values)
        outputs = self.run_blocks(blocks, values).values
        return {output.name: outputs[output.name] for block in blocks for output in block.intermediate_outputs}


def weightless_network(family: ModularFamily, name: str) -> nn.Module:
    """Build a network on the CPU whose weights take no memory: each is a single zero, expanded to the weight's shape.

    Some blocks need a network but not its weights: they only read its config and dtype, or ask it for token positions.
    """
    network = family.outline(name)
    for layer in network.modules():
        for key, weight in list(layer.named_parameters(recurse=False)):
            zero = torch.zeros((), dtype=weight.dtype, device=CPU)
            layer.register_parameter(key, nn.Parameter(zero.expand(weight.shape), requires_grad=False))
    return network


def shape_inputs(video: VideoShape) -> Values:
    return {"height": video.height, "width": video.width, "num_frames": video.num_frames}
