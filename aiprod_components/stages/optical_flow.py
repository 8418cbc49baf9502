"""Estimate optical flow with RAFT, and render it as frames. Long clips are processed a few frame pairs at a time.

RAFT compares every position of a frame with every position of the next, so large frames do not fit in memory.
The remedy depends on the network:

- With torchvision's weights, frames are cut into overlapping tiles.
- With AIPROD's own small network, frames are downscaled. That also shortens fast motion enough for this network. A classical
  method (`refine_flow`) then refines the network's flow at each scale, up to the full resolution.
"""

import hashlib
import math
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from functools import partial
from itertools import product
from typing import cast

import torch
import torch.nn.functional as F
from einops import rearrange
from jaxtyping import Bool, Float, UInt8
from torch import Tensor

from aiprod_components.calls import FLOAT32_BYTES, DrawFlow, EstimateFlow
from aiprod_components.families.base import Family
from aiprod_components.media.flow_images import draw_flow
from aiprod_components.media.frames import to_unit
from aiprod_components.media.output.encode import encode_chunks
from aiprod_components.models.flow.raft import RAFT, STRIDE, UPDATES
from aiprod_components.models.flow.raft_convert import read_raft
from aiprod_components.models.flow.raft_published import RAFT_CONFIGS
from aiprod_components.models.flow.variational import refine_flow
from aiprod_components.models.tiling import blend_weights, tiles_along
from aiprod_components.stages.base import Progress, UnfinishedResult, finish_in_this_thread
from aiprod_components.stages.reference import count_frame_bytes, read_reference
from aiprod_components.stages.shared_networks import load_shared
from aiprod_components.tensors import OpticalFlow
from aiprod_components.values import Video

# A tile's max side and its overlap. Both count positions of RAFT's feature map; a position is `STRIDE` pixels wide.
MAX_TILE_SIDE = 64
TILE_OVERLAP = 16
# One batch may compare as many pairs of positions as the largest tile does: its side**2 positions with the next frame's side**2.
MAX_COMPARISONS_PER_BATCH = MAX_TILE_SIDE**4
MAX_INPUT_PIXELS = 384**2  # larger frames are downscaled for AIPROD's own network
SMALL_RAFT_ITERATIONS = 6  # for AIPROD's own small network; more iterations do not improve the refined flow
REFINEMENT_COARSE_LEVELS = 3  # `refine_flow` starts at a coarse scale: the network's input frames, halved this many times
MAX_FRAME_PAIRS_PER_BATCH = 16
# The slices of a clip that are the source and the target frames: for forward flow, then for backward flow.
FRAME_PAIR_SLICES = ((slice(None, -1), slice(1, None)), (slice(1, None), slice(None, -1)))
FRAMES_RENDERED_AT_ONCE = 16
# Following the forward flow and then the backward flow should lead back to the same pixel. If it misses by more than an
# absolute plus a relative tolerance, the pixel is occluded (Sundaram et al. 2010).
OCCLUSION_TOLERANCE = 0.5
RELATIVE_OCCLUSION_TOLERANCE = 0.01


@dataclass(frozen=True)
class PreparedClip:
    """An `EstimateFlow` call whose frames have been read."""

    frames: UInt8[Tensor, "1 T H W 3"]
    both_ways: bool  # whether backward flow is estimated too


@dataclass(frozen=True)
class _Tile:
    """A part of a frame in pixels, and the weights with which it is blended."""

    rows: slice
    columns: slice
    weights: Float[Tensor, "h w"]


_Call = EstimateFlow | PreparedClip | DrawFlow


class FlowEstimator:
    """The optical flow stage."""

    def __init__(self, family: Family, *, device: torch.device) -> None:
        self._raft = _load(family, device).to(device)
        self._is_published = self._raft.config in RAFT_CONFIGS.values()
        self._device = device

    def prepared_bytes(self, call: EstimateFlow | DrawFlow) -> int:
        return count_frame_bytes(call) if isinstance(call, EstimateFlow) else 0

    def prepare(self, call: _Call, progress: Progress) -> PreparedClip | DrawFlow:
        if isinstance(call, EstimateFlow):
            return PreparedClip(read_reference(call, progress), call.both_ways)
        return call

    def compute(self, call: _Call, progress: Progress) -> UnfinishedResult[OpticalFlow | Video]:
        prepared = self.prepare(call, progress)
        if isinstance(prepared, PreparedClip):
            return self._estimate(prepared, progress)
        return UnfinishedResult((), lambda _: _draw(prepared, progress), FLOAT32_BYTES * prepared.video.pixels)

    def run(self, call: _Call, progress: Progress) -> OpticalFlow | Video:
        return finish_in_this_thread(self.compute(call, progress))

    def flow_of(self, frames: UInt8[Tensor, "1 T H W 3"], *, both_ways: bool, progress: Progress) -> OpticalFlow:
        """Return the flow between neighbouring frames, whose sides are multiples of `STRIDE`. A cancelled call ends after a few pairs."""
        return finish_in_this_thread(self._estimate(PreparedClip(frames, both_ways), progress))

    def _estimate(self, clip: PreparedClip, progress: Progress) -> UnfinishedResult[OpticalFlow]:
        """Estimate tiles on the device, and leave their blending to the host."""
        _, count, height, width, _ = clip.frames.shape
        side = MAX_TILE_SIDE if self._is_published else max(height, width, MAX_TILE_SIDE)  # which is the whole frame
        tiles = _cut_frame(height, width, side=side)
        positions = tiles[0].weights.numel() // STRIDE**2
        at_once = min(max(MAX_COMPARISONS_PER_BATCH // positions**2, 1), MAX_FRAME_PAIRS_PER_BATCH)
        moments = [slice(first, first + at_once) for first in range(0, count - 1, at_once)]

        def estimate_tiles() -> Iterator[Tensor]:
            for done, (pairs, tile) in enumerate(product(moments, tiles), start=1):
                pixels = clip.frames[:, pairs.start : pairs.stop + 1, tile.rows, tile.columns]
                frames = rearrange(to_unit(pixels.to(self._device)), "1 c t h w -> t c h w")
                flow = self.flow_of_tile(frames, both_ways=clip.both_ways).cpu()
                progress.advance(done, len(moments) * len(tiles))
                yield flow

        shape = (2 if clip.both_ways else 1, count - 1, 2, height, width)
        blend = partial(_blend_tiles, shape=shape, moments=moments, tiles=tiles)
        return UnfinishedResult(estimate_tiles(), blend, FLOAT32_BYTES * math.prod(shape))

    @torch.inference_mode()
    def flow_of_tile(self, frames: Float[Tensor, "T 3 H W"], *, both_ways: bool) -> Float[Tensor, "D T-1 2 H W"]:
        """Return the flow from each frame to the next; `both_ways`: then that from the next one back."""
        ways = FRAME_PAIR_SLICES[: 2 if both_ways else 1]
        if self._is_published:
            return torch.stack(self._match(frames, ways, updates=UPDATES))
        sizes = _halved(frames)
        found = zip(self._match(sizes[0], ways, updates=SMALL_RAFT_ITERATIONS), ways, strict=True)
        return torch.stack([_refined(flow, [(sized[here], sized[there]) for sized in sizes]) for flow, (here, there) in found])

    def _match(self, frames: Float[Tensor, "T 3 H W"], ways: Sequence[tuple[slice, slice]], *, updates: int) -> list[Tensor]:
        """Return the network's flow for each way. Small frames are enlarged first."""
        scale = math.ceil(self._raft.shortest_side / min(frames.shape[2:]))
        if scale > 1:
            frames = F.interpolate(frames, scale_factor=scale, mode="bilinear")
        features = self._raft.encode(frames)
        found: list[Tensor] = []
        for here, there in ways:
            *_, last = self._raft.states(features[here], features[there], frames[here], updates=updates)
            found.append(F.avg_pool2d(self._raft.enlarge(last), scale) / scale)
        return found


def _load(family: Family, device: torch.device) -> RAFT:
    if family.flow_estimator is None:
        return cast(RAFT, load_shared(family, "optical_flow", "raft", device=device))
    if device.type == "meta":  # a dry run downloads nothing
        return RAFT(family.flow_estimator.config).eval()
    return read_raft(family.flow_estimator.fetch())[1]


def _cut_frame(height: int, width: int, *, side: int) -> list[_Tile]:
    """Cover a frame with tiles that have at most `side` positions of the network each way."""

    def cut(length: int) -> list[tuple[slice, Tensor]]:
        spans = tiles_along(length // STRIDE, tile=side, overlap=TILE_OVERLAP)
        pixels = [slice(span.start * STRIDE, span.stop * STRIDE) for span in spans]
        return list(zip(pixels, blend_weights(spans, scale=STRIDE), strict=True))

    pairs = product(cut(height), cut(width))
    return [_Tile(rows, columns, down.outer(across)) for (rows, down), (columns, across) in pairs]


def _blend_tiles(found: Iterator[Tensor], *, shape: Sequence[int], moments: Sequence[slice], tiles: Sequence[_Tile]) -> OpticalFlow:
    """Join the flows of all tiles of each moment. Only one moment is held in float32."""
    ways, count, _, height, width = shape
    flows = [torch.empty(1, *shape[1:], dtype=torch.half) for _ in range(ways)]
    hidden = torch.empty(1, count, height, width, dtype=torch.bool) if ways == 2 else None
    for pairs in moments:
        blended = torch.zeros(ways, *flows[0][0, pairs].shape)
        for tile in tiles:
            blended[..., tile.rows, tile.columns] += next(found) * tile.weights
        for flow, part in zip(flows, blended, strict=True):
            flow[0, pairs] = part
        if hidden is not None:
            hidden[0, pairs] = find_hidden(blended[0], blended[1])
    return OpticalFlow(flows[0]) if hidden is None else OpticalFlow(flows[0], flows[1], hidden)


def _halved(frames: Float[Tensor, "T 3 H W"]) -> list[Tensor]:
    """Return the frames halved until they have at most `MAX_INPUT_PIXELS`, and at each size before; the smallest first."""
    sizes = [frames]
    while math.prod(sides := sizes[0].shape[2:]) > MAX_INPUT_PIXELS:
        half = [math.ceil(side / 2 / STRIDE) * STRIDE for side in sides]
        sizes.insert(0, F.interpolate(sizes[0], size=half, mode="bilinear", antialias=True))
    return sizes


def _refined(flow: Float[Tensor, "T 2 h w"], sizes: Sequence[tuple[Tensor, Tensor]]) -> Float[Tensor, "T 2 H W"]:
    """Refine a flow between frames at its own size, which is the first, and then at each larger one."""
    flow = refine_flow(*sizes[0], flow, halvings=REFINEMENT_COARSE_LEVELS)
    for first, second in sizes[1:]:
        flow = refine_flow(first, second, _resized(flow, first))
    return flow


def _resized(flow: Float[Tensor, "T 2 h w"], frames: Tensor) -> Float[Tensor, "T 2 H W"]:
    """Return a flow in the size, and in the pixels, of these frames."""
    height, width = frames.shape[2:]
    factors = torch.tensor([width / flow.shape[3], height / flow.shape[2]], device=flow.device)
    return F.interpolate(flow, size=(height, width), mode="bilinear") * rearrange(factors, "xy -> xy 1 1")


def find_hidden(forward: Float[Tensor, "T 2 H W"], backward: Float[Tensor, "T 2 H W"]) -> Bool[Tensor, "T H W"]:
    """Return the pixels that the next frame does not show: those from which the way there and back does not lead to their place."""
    height, width = forward.shape[2:]
    down, right = torch.meshgrid(torch.arange(height), torch.arange(width), indexing="ij")
    there = forward + torch.stack([right, down])
    sides = torch.tensor([width, height])
    grid = (2 * rearrange(there, "t xy h w -> t h w xy") + 1) / sides - 1
    back = F.grid_sample(backward, grid, padding_mode="border", align_corners=False)
    missed = (forward + back).square().sum(dim=1)
    allowed = OCCLUSION_TOLERANCE + RELATIVE_OCCLUSION_TOLERANCE * (forward.square() + back.square()).sum(dim=1)
    return (missed > allowed) | (grid.abs() > 1).any(dim=3)


def _draw(call: DrawFlow, progress: Progress) -> Video:
    """Encode the images as they come. The digest is that of all of them."""
    digest = hashlib.sha256()

    def hashed() -> Iterator[UInt8[Tensor, "1 t H W 3"]]:
        for images in _images(call, progress):
            digest.update(images.numpy().tobytes())
            yield images

    return Video(encode_chunks(hashed(), frame_rate=call.video.frame_rate), call.video, digest.hexdigest())


def _images(call: DrawFlow, progress: Progress) -> Iterator[UInt8[Tensor, "1 t H W 3"]]:
    """Yield the images of all parts, then the last one again. A cancelled call ends after a few of them."""
    done = 0
    image = torch.empty(0)
    for flow in cast(tuple[OpticalFlow, ...], call.flows):
        for first in range(0, flow.forward.shape[1], FRAMES_RENDERED_AT_ONCE):
            part = slice(first, first + FRAMES_RENDERED_AT_ONCE)
            hidden = None if flow.hidden is None else flow.hidden[:, part]
            image = draw_flow(flow.forward[:, part], frame_rate=call.video.frame_rate, occluded=hidden)
            yield image
            done += image.shape[1]
            progress.advance(done, call.video.num_frames)
    yield image[:, -1:]
