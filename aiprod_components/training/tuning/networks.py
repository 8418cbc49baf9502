"""The denoisers that are trained, behind one interface: noisy latents, noise levels, prompts -> velocity"""

from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import replace
from functools import partial
from typing import Any, Protocol, cast

import torch
import torch.nn.functional as F
from einops import rearrange, repeat
from jaxtyping import Float
from torch import Tensor, nn
from torch.utils.checkpoint import checkpoint

from aiprod_components.diffusion.conditioning import GuideTokens
from aiprod_components.diffusion.positions import grid_positions, guide_positions
from aiprod_components.errors import InvalidRequestError
from aiprod_components.families.base import Family
from aiprod_components.models.backbone import Context, HybridBackbone, tokens_of
from aiprod_components.tensors import PromptEmbeds
from aiprod_components.values import VideoShape


class TrainedNetwork(Protocol):
    """A denoiser. `layers` are patterns of the names of its layers, by what they do; the first three are trained by default.

    `reader` is the layer through which all of the network sees a prompt's embeds (None: there is no such layer). `gates` ends the
    names of layers that are never trained (None: there are none).
    """

    layers: Mapping[str, str]
    reader: str | None
    gates: str | None

    @property
    def module(self) -> nn.Module: ...

    @property
    def blocks(self) -> Sequence[nn.Module]:
        """The repeated parts of the network, which have nearly all of its weights."""
        ...

    def predict(
        self,
        noisy: Float[Tensor, "B C T H W"],
        *,
        levels: Float[Tensor, "B 1 T H W"],
        prompts: Sequence[PromptEmbeds],
        video: VideoShape,
        reference: Float[Tensor, "B C T h w"] | None,
        sound: Float[Tensor, "B L C"] | None = None,
    ) -> Float[Tensor, "B N C"]:
        """Return the velocity of each token. The reference's tokens are clean, and nothing is predicted for them.

        `sound` are tokens at the highest of each clip's `levels`, for a network that trains sound. Their velocities follow the video's.
        """
        ...


def open_network(
    family: Family, *, device: torch.device, checkpointing: bool, fetched: bool = False, divided: bool = False
) -> TrainedNetwork:
    """Load the family's denoiser. If `fetched`, its weights stay in main memory, which only LTX-2 needs.

    If `divided`, they wait there until `ranks.divide` moves them block by block: no GPU may have room for all.
    """
    if family.architecture.name == "ltx2":
        from aiprod_components.architectures.ltx2.training import LTX2Network

        return LTX2Network(family, device=device, checkpointing=checkpointing, fetched=fetched, divided=divided)
    return AiprodNetwork(family, device=device, checkpointing=checkpointing, divided=divided)


def layers_of(architecture: str) -> Mapping[str, str]:
    """Return the groups of layers that can be trained."""
    if architecture == "ltx2":
        from aiprod_components.architectures.ltx2.training import LTX2Network

        return LTX2Network.layers
    return AiprodNetwork.layers


def pattern_of(groups: Sequence[str], layers: Mapping[str, str]) -> str:
    """Return one pattern for groups of layers. Raises InvalidRequestError naming one that is unknown."""
    if unknown := next((group for group in groups if group not in layers), None):
        raise InvalidRequestError(f"layers has {unknown!r}, which this model lacks; there are {', '.join(layers)}", field="layers")
    return "|".join(f"({layers[group]})" for group in groups)


class AiprodNetwork:
    """The backbone of `miniature` and `aiprod`."""

    layers: Mapping[str, str] = {
        "attention": r"^attention_blocks\.\d+\.self_attention\.(qkv|out)$",
        "text": r"^attention_blocks\.\d+\.cross_attention\.(q|kv|out)$",
        "feed_forward": r"_blocks\.\d+\.feed_forward\.\d+$",
        "convolution": r"^convolution_blocks\.\d+\.convolution$",
    }
    reader: str | None = "text"
    gates: str | None = None

    def __init__(self, family: Family, *, device: torch.device, checkpointing: bool, divided: bool = False) -> None:
        backbone = cast(HybridBackbone, family.load("denoiser")).to("cpu" if divided else device)
        self.module, self._grid, self._device = backbone, family.grid, device
        self.blocks = (*backbone.attention_blocks, *backbone.convolution_blocks)
        if checkpointing:
            recompute(self.blocks)

    def predict(
        self,
        noisy: Float[Tensor, "B C T H W"],
        *,
        levels: Float[Tensor, "B 1 T H W"],
        prompts: Sequence[PromptEmbeds],
        video: VideoShape,
        reference: Float[Tensor, "B C T h w"] | None,
        sound: Float[Tensor, "B L C"] | None = None,
    ) -> Float[Tensor, "B N C"]:
        assert sound is None, "planning refuses sound for this network"
        tokens = tokens_of(
            noisy, levels=levels, positions=grid_positions(video, grid=self._grid), guides=self._guides(reference, video=video)
        )
        longest = max(prompt.mask.shape[1] for prompt in prompts)
        context = Context(
            torch.cat([F.pad(prompt.embeds, (0, 0, 0, longest - prompt.embeds.shape[1])) for prompt in prompts]).to(self._device),
            torch.cat([F.pad(prompt.mask, (0, longest - prompt.mask.shape[1])) for prompt in prompts]).to(self._device),
            torch.tensor([[video.height, video.width, video.frame_rate]], device=self._device).float().expand(len(prompts), -1),
        )
        return self.module(tokens.to(self._device), context)

    def _guides(self, reference: Tensor | None, *, video: VideoShape) -> GuideTokens | None:
        if reference is None:
            return None
        size = replace(video, height=reference.shape[3] * self._grid.space, width=reference.shape[4] * self._grid.space)
        positions = guide_positions(size, video=video, frame=0, grid=self._grid)
        values = rearrange(reference, "b c t h w -> b (t h w) c")
        return GuideTokens(values, repeat(positions, "n c -> b n c", b=len(values)), torch.zeros(values.shape[:2]))


def recompute(blocks: Sequence[nn.Module]) -> None:
    """Compute these blocks again in the backward pass, instead of keeping what they computed."""
    for block in blocks:
        forward: Callable[..., Any] = block.forward
        block.forward = partial(checkpoint, forward, use_reentrant=False)  # type: ignore[method-assign]


def fetch_weights(blocks: Iterable[nn.Module], *, stored_as: torch.dtype) -> None:
    """Keep the frozen matrices of blocks in main memory, and have a copy of each on the device only while it computes."""
    for layer in (layer for block in blocks for layer in block.modules() if isinstance(layer, nn.Linear)):
        weight = layer.weight.detach().to("cpu", stored_as)
        if torch.cuda.is_available():
            weight = weight.pin_memory()
        del layer.weight  # no parameter, so that it stays where it is when the network moves
        layer.weight = weight  # type: ignore[assignment]
        layer.forward = partial(_fetch_and_multiply, layer)  # type: ignore[method-assign]


def _fetch_and_multiply(layer: nn.Linear, x: Tensor) -> Tensor:
    return F.linear(x, layer.weight.to(x.device, non_blocking=True).to(x.dtype), layer.bias)
