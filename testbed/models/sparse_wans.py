"""Turn the folder of a Wan into one that is trained for sparse attention, as FastVideo and SGLang's converter lay these out."""

import json
from collections.abc import Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import torch
from safetensors.torch import load_file, save_file


@dataclass(frozen=True)
class SparseWan:
    """The tiny model that it is made of, its class in model_index.json, and its method."""

    dense: str
    class_name: str
    is_sla: bool

    def added_shapes(self, config: Mapping[str, Any]) -> dict[str, tuple[int, ...]]:
        """Return the tensors that a transformer with this config has beyond diffusers'."""
        layer = "attn1.attn_op.local_attn.proj_l" if self.is_sla else "to_gate_compress"
        width = config["attention_head_dim"] * (1 if self.is_sla else config["num_attention_heads"])
        shapes = {"weight": (width, width), "bias": (width,)}
        return {f"blocks.{number}.{layer}.{name}": shape for number in range(config["num_layers"]) for name, shape in shapes.items()}

    def write_configs(self, folder: Path) -> None:
        _update(folder / "model_index.json", {"_class_name": self.class_name})
        for config in folder.glob("transformer*/config.json") if self.is_sla else ():
            _update(config, {"attention_type": "sla", "sla_topk": 0.1})

    def write_weights(self, folder: Path) -> None:
        generator = torch.Generator().manual_seed(0)
        for file in sorted(folder.glob("transformer*/*.safetensors")):
            shapes = self.added_shapes(json.loads(file.with_name("config.json").read_text()))
            added = {key: 0.3 * torch.randn(shape, generator=generator) for key, shape in shapes.items()}
            save_file({key: tensor.clone() for key, tensor in load_file(file).items()} | added, file)


SPARSE = {
    "wan-vsa": SparseWan("wan-2.1", "WanDMDPipeline", is_sla=False),
    "wan-sla": SparseWan("wan-2.1", "WanDMDPipeline", is_sla=True),
    "wan-2.2-a14b-i2v-sla": SparseWan("wan-2.2-a14b-i2v", "WanImageToVideoDmdPipeline", is_sla=True),
}


def _update(file: Path, values: Mapping[str, Any]) -> None:
    file.write_text(json.dumps(json.loads(file.read_text()) | dict(values)))
