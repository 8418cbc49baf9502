"""Estimate optical flow, and draw it. Long clips are estimated a few pairs of frames at a time.

RAFT compares every position with every other one, so large frames do not fit it. torchvision's networks see them in tiles that overlap, and
their flow is left as it is published. Our own small one sees them reduced, which brings fast motion within its reach; its flow is then
refined at each size up to the whole.
"""

import hashlib
import math
from collections.abc import Iterator, Sequence
from itertools import product
from typing import cast

import torch
import torch.nn.functional as F
from einops import rearrange
from jaxtyping import Bool, Float, UInt8
from torch import Tensor

from aiprod_components.calls import DrawFlow, EncodeFootage, EstimateFlow
from aiprod_components.families.base import Family
from aiprod_components.media.encode import encode_chunks
from aiprod_components.media.flow_pictures import draw_flow
from aiprod_components.media.frames import to_unit
from aiprod_components.models.raft import RAFT, STRIDE, UPDATES
from aiprod_components.models.raft_convert import read_raft
from aiprod_components.models.raft_published import SIZES
from aiprod_components.models.tiling import blend_weights, tiles_along
from aiprod_components.models.variational import refine_flow
from aiprod_components.stages.base import Progress
from aiprod_components.stages.reference import read_reference
from aiprod_components.tensors import OpticalFlow
from aiprod_components.values import Video

LARGEST_TILE, OVERLAP = 64, 16  # in positions of the network, which are `STRIDE` pixels wide
MATCHES_AT_ONCE = LARGEST_TILE**4  # every position is compared with every other one
MATCHED_PIXELS = 384**2  # of the frames that our own network sees
OWN_UPDATES = 6  # more change nothing that refining does not
HALVINGS = 3  # of these frames, at which refining begins
PAIRS_AT_ONCE = 16
WAYS = ((slice(None, -1), slice(1, None)), (slice(1, None), slice(None, -1)))  # frames from and to which the flow leads: forward, back
DRAWN_AT_ONCE = 16
# A pixel is hidden where the way there and back misses its start by more than this (Sundaram et al. 2010).
SLACK, SHARE = 0.5, 0.01


class FlowEstimator:
    def __init__(self, family: Family, *, device: torch.device) -> None:
        self._raft = _load(family, device).to(device)
        self._is_published = self._raft.config in SIZES.values()
        self._device = device

    @torch.inference_mode()
    def run(self, call: EstimateFlow | DrawFlow, progress: Progress) -> OpticalFlow | Video:
        return self._estimate(call, progress) if isinstance(call, EstimateFlow) else _draw(call, progress)

    def _estimate(self, call: EstimateFlow, progress: Progress) -> OpticalFlow:
        frames = read_reference(EncodeFootage(call.footage, call.start, call.video, None), progress)
        return self.flow_of(frames, both_ways=call.both_ways, progress=progress)

    def flow_of(self, frames: UInt8[Tensor, "1 T H W 3"], *, both_ways: bool, progress: Progress) -> OpticalFlow:
        """Return the flow between neighbouring frames, whose sides are multiples of `STRIDE`. A cancelled call ends after a few pairs."""
        _, count, height, width, _ = frames.shape
        flow = torch.zeros(2 if both_ways else 1, count - 1, 2, height, width)
        tile = LARGEST_TILE if self._is_published else max(height, width, LARGEST_TILE)  # which is the whole frame
        rows, columns = (
            tuple(zip(tiles, blend_weights(tiles, scale=STRIDE), strict=True))
            for tiles in (tiles_along(side // STRIDE, tile=tile, overlap=OVERLAP) for side in (height, width))
        )
        pairs = self._pairs_at_once(rows[0][0], columns[0][0])
        work = list(product(range(0, count - 1, pairs), rows, columns))
        for done, (first, (row, row_weights), (column, column_weights)) in enumerate(work, start=1):
            down, right = (slice(tile.start * STRIDE, tile.stop * STRIDE) for tile in (row, column))
            part = rearrange(to_unit(frames[:, first : first + pairs + 1, down, right]), "1 c t h w -> t c h w").to(self._device)
            weights = rearrange(row_weights, "h -> h 1") * column_weights
            flow[:, first : first + pairs, :, down, right] += self._flow_of_tile(part, both_ways=both_ways).cpu() * weights
            progress.advance(done, len(work))
        if not both_ways:
            return OpticalFlow(flow.half())
        forward, backward = flow[:1], flow[1:]
        return OpticalFlow(forward.half(), backward.half(), find_hidden(forward[0], backward[0])[None])

    def _pairs_at_once(self, row: slice, column: slice) -> int:
        positions = (row.stop - row.start) * (column.stop - column.start)
        return min(max(MATCHES_AT_ONCE // positions**2, 1), PAIRS_AT_ONCE)

    def _flow_of_tile(self, frames: Float[Tensor, "T 3 H W"], *, both_ways: bool) -> Float[Tensor, "D T-1 2 H W"]:
        """Return the flow from each frame to the next; `both_ways`: then that from the next one back."""
        ways = WAYS[: 2 if both_ways else 1]
        if self._is_published:
            return torch.stack(self._match(frames, ways, updates=UPDATES))
        sizes = _halved(frames)
        found = zip(self._match(sizes[0], ways, updates=OWN_UPDATES), ways, strict=True)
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
        return cast(RAFT, family.load("raft"))
    if device.type == "meta":  # a rehearsal fetches nothing
        return RAFT(family.flow_estimator.config).eval()
    return read_raft(family.flow_estimator.fetch())[1]


def _halved(frames: Float[Tensor, "T 3 H W"]) -> list[Tensor]:
    """Return the frames halved until they have at most `MATCHED_PIXELS`, and at each size before; the smallest first."""
    sizes = [frames]
    while math.prod(sides := sizes[0].shape[2:]) > MATCHED_PIXELS:
        half = [math.ceil(side / 2 / STRIDE) * STRIDE for side in sides]
        sizes.insert(0, F.interpolate(sizes[0], size=half, mode="bilinear", antialias=True))
    return sizes


def _refined(flow: Float[Tensor, "T 2 h w"], sizes: Sequence[tuple[Tensor, Tensor]]) -> Float[Tensor, "T 2 H W"]:
    """Refine a flow between frames at its own size, which is the first, and then at each larger one."""
    flow = refine_flow(*sizes[0], flow, halvings=HALVINGS)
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
    allowed = SLACK + SHARE * (forward.square() + back.square()).sum(dim=1)
    return (missed > allowed) | (grid.abs() > 1).any(dim=3)


def _draw(call: DrawFlow, progress: Progress) -> Video:
    """Encode the pictures as they come. The digest is that of all of them."""
    digest = hashlib.sha256()

    def hashed() -> Iterator[UInt8[Tensor, "1 t H W 3"]]:
        for pictures in _pictures(call, progress):
            digest.update(pictures.numpy().tobytes())
            yield pictures

    return Video(encode_chunks(hashed(), frame_rate=call.video.frame_rate), call.video, digest.hexdigest())


def _pictures(call: DrawFlow, progress: Progress) -> Iterator[UInt8[Tensor, "1 t H W 3"]]:
    """Yield the pictures of all parts, then the last one again. A cancelled call ends after a few of them."""
    done, picture = 0, torch.empty(0)
    for flow in cast(tuple[OpticalFlow, ...], call.flows):
        for first in range(0, flow.forward.shape[1], DRAWN_AT_ONCE):
            part = slice(first, first + DRAWN_AT_ONCE)
            hidden = None if flow.hidden is None else flow.hidden[:, part]
            picture = draw_flow(flow.forward[:, part], frame_rate=call.video.frame_rate, hidden=hidden)
            yield picture
            done += picture.shape[1]
            progress.advance(done, call.video.num_frames)
    yield picture[:, -1:]
