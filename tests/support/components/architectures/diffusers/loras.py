"""Write random LoRAs for diffusers' models."""

import re
from pathlib import Path

import torch
from safetensors.torch import save_file

from aiprod_components.families.base import Family

RANK = 2
OFTEN = re.compile(r"\.to_(q|v)(uery|alue)?$")  # what most LoRAs change


def factors_for(family: Family, *, seed: int) -> dict[str, tuple[torch.Tensor, torch.Tensor]]:
    """Return random factors for some layers of the transformer: inputs to rank, and rank to outputs."""
    generator = torch.Generator().manual_seed(seed)
    shapes = {name: shape for name, shape in family.changeable_shapes("denoiser").items() if OFTEN.search(name)}
    return {
        name: (torch.randn(RANK, inputs, generator=generator), torch.randn(outputs, RANK, generator=generator))
        for name, (outputs, inputs) in shapes.items()
    }


def write_lora(file: Path, family: Family, *, seed: int = 0) -> Path:
    named = dict[str, torch.Tensor]()
    for name, (down, up) in factors_for(family, seed=seed).items():
        named |= {f"transformer.{name}.lora_A.weight": down, f"transformer.{name}.lora_B.weight": up}
    file.parent.mkdir(exist_ok=True)
    save_file(named, file)
    return file


OTHER_MODELS = ("flux-dev", "z-image", "cogvideox", "mochi", "ltx-video-0.9.0", "skyreels-v2", "kandinsky-5")
