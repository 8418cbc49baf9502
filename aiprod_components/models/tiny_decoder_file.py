"""Infer a tiny decoder's sizes from its TAEHV file (github.com/madebyollin/taehv), and check that it fits a model's latents.

A tiny decoder is a small, fast approximation of a VAE's decoder.
TAEHV files have no config: the sizes follow from the shapes of their tensors. Nothing here imports torch.
"""

import re
from collections.abc import Mapping
from dataclasses import dataclass
from math import isqrt
from pathlib import Path
from typing import Literal, NamedTuple

from aiprod_components.errors import CheckpointError
from aiprod_components.values import LatentGrid

Form = Literal["base", "wide", "super"]  # the three variants of TAEHV's network

SAFETENSORS = ".safetensors"
PICKLE = ".pth"
ENDINGS = (SAFETENSORS, PICKLE)
TINY_DECODER_FILE = f"tiny_decoder{SAFETENSORS}"  # the file's name in the folder of a model that was trained with AIPROD
LEVELS = 3  # the decoder's upsampling levels, each of which doubles height and width
BLOCKS = 3  # residual blocks per level
# Maps TAEHV's name for a latent space to the names of the files published for that space, without their endings.
# Files for different spaces often have the same tensor shapes, so only the file's name tells which space it decodes.
FILES_BY_LATENT_SPACE: Mapping[str, tuple[str, ...]] = {
    "taew2_1": ("taew2_1",),
    "taew2_2": ("taew2_2", "taew2_2_super"),
    "taeltx_2": ("taeltx_2",),
    "taeltx2_3": ("taeltx2_3", "taeltx2_3_wide"),
    "taeh3": ("taeh3",),
}
# Published files that are refused. Those named "tae..." are for other models. Those named "light..." come from the
# project LightX2V, and some of them expect latents that are not normalized.
UNSUPPORTED_FILES = ("taehv", "taehv1_5", "taehv1_5_super", "taecvx", "taeos1_3", "lighttaew2_1", "lighttaew2_2", "lighttaehy1_5")
# What converters and browsers add to a file's name, such as "_fp16" or " (1)".
COPY_SUFFIX = re.compile(r"([ ._-]+(b?fp?\d+|float\d+|comfy(ui)?|copy|v\d+|\(\d+\)))+$")


class _LayerIndices(NamedTuple):
    """Says which number each layer of our `TinyDecoder` has in a TAEHV file, such as the 1 in the key `decoder.1.weight`.

    `first_block` is the first residual block of the first level, and each further level starts `layers_per_level`
    numbers later. The two offsets count from a level's first block.
    """

    first_conv: int
    first_block: int
    layers_per_level: int
    spatial_upsampling_offset: int
    temporal_upsampling_offset: int
    last_conv: int = 22


_BASE = _LayerIndices(first_conv=1, first_block=3, layers_per_level=6, spatial_upsampling_offset=5, temporal_upsampling_offset=4)
LAYER_INDICES: Mapping[Form, _LayerIndices] = {
    "base": _BASE,
    "wide": _BASE,
    "super": _LayerIndices(first_conv=0, first_block=1, layers_per_level=7, spatial_upsampling_offset=3, temporal_upsampling_offset=6),
}


@dataclass(frozen=True)
class TinyDecoderConfig:
    """Sizes of a tiny decoder: the latents' `grid`, and the `widths` of the three levels and of the last layer's input.

    Some VAEs encode a video as separate clips of `clip_latents` latent frames each (None: the video is one clip). A clip's
    first latent frame stands for a single frame.
    """

    form: Form
    grid: LatentGrid
    widths: tuple[int, ...]
    clip_latents: int | None = None

    @property
    def patch(self) -> int:
        """The side of the square of pixels that the last layer makes at each position."""
        return self.grid.space // 2**LEVELS

    @property
    def time_factors(self) -> tuple[int, ...]:
        """How many frames each level makes of one. The last levels double them."""
        return tuple(2 if self.grid.time >= 2 ** (LEVELS - level) else 1 for level in range(LEVELS))


@dataclass(frozen=True)
class TinyLatents:
    """The latents that a model's tiny decoder reads. `name` is their key in `FILES_BY_LATENT_SPACE`, or None if no file is published."""

    grid: LatentGrid
    name: str | None = None
    clip_latents: int | None = None

    @property
    def way_out(self) -> str:
        if self.name is None:
            return "distil one with `aiprod train RUN --part tiny_decoder`"
        return f"take {self.name}{PICKLE} from github.com/madebyollin/taehv"

    def check_name(self, file: Path) -> None:
        """Raise CheckpointError for a published file that is for other latents."""
        others = (stem for name, stems in FILES_BY_LATENT_SPACE.items() if name != self.name for stem in stems)
        if COPY_SUFFIX.sub("", file.stem.lower()) in (*others, *UNSUPPORTED_FILES):
            raise CheckpointError(f"tiny_decoder {file} is, by its name, for other latents than this model's; {self.way_out}")

    def config_in(self, shapes: Mapping[str, tuple[int, ...]], file: Path) -> TinyDecoderConfig:
        """Return the sizes of the decoder in a file. Raises CheckpointError if it has none for these latents."""
        form: Form = "base"
        if "decoder.0.weight" in shapes:
            form = "super"
        elif "decoder.3.conv.6.weight" in shapes:
            form = "wide"
        names = layer_names(form)
        layers = ("enter", *(f"levels.{level}.widen" for level in range(LEVELS)), "leave")
        weights = [shapes.get(f"{names[layer]}.weight", ()) for layer in layers]
        if any(len(shape) != 4 or 0 in shape for shape in weights):
            raise CheckpointError(f"tiny_decoder {file} is no decoder of TAEHV; {self.way_out}")
        enter, *others = weights
        found = (enter[1], 2**LEVELS * isqrt(others[-1][0] // 3))
        wanted = (self.grid.channels, self.grid.space)
        if found != wanted:
            theirs, ours = (f"{channels} channels for {side}x{side} pixels" for channels, side in (found, wanted))
            raise CheckpointError(f"tiny_decoder {file} reads latents of {theirs}, and this model's have {ours}; {self.way_out}")
        return TinyDecoderConfig(form, self.grid, tuple(shape[1] for shape in others), self.clip_latents)


def layer_names(form: Form) -> dict[str, str]:
    """Return for each layer of `TinyDecoder` its name in a file."""
    places = LAYER_INDICES[form]
    names = {"enter": f"decoder.{places.first_conv}", "leave": f"decoder.{places.last_conv}"}
    for level in range(LEVELS):
        first = places.first_block + level * places.layers_per_level
        names |= {f"levels.{level}.blocks.{block}": f"decoder.{first + block}.conv" for block in range(BLOCKS)}
        names[f"levels.{level}.widen"] = f"decoder.{first + places.spatial_upsampling_offset}"
        names[f"levels.{level}.grow"] = f"decoder.{first + places.temporal_upsampling_offset}.conv"
    return names
