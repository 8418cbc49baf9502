"""Refine an optical flow to a fraction of a pixel, without a network: variational refinement (Brox et al. 2004, Zimmer et al. 2011).

The refinement adjusts the flow until the colours and gradients of the two frames agree, while it keeps the flow smooth.
All penalties are robust, so motion boundaries stay sharp. The refinement corrects only errors of a few pixels, so its
input must be roughly right. That input comes from the flow network (RAFT).
"""

import torch
import torch.nn.functional as F
from einops import rearrange
from jaxtyping import Bool, Float
from torch import Tensor

WARPS = 3  # warps at each resolution; each linearizes the frames around the current flow
SWEEPS = 16  # Jacobi iterations in each warp
MOMENTUM = 1.85  # accelerates the Jacobi iterations; must be below 2
# The refinement minimizes an energy. These are the weights of its three main terms. Gradients count more than colours,
# because gradients stay the same when the light changes.
COLOUR_WEIGHT = 0.25
GRADIENT_WEIGHT = 0.5
SMOOTHNESS_WEIGHT = 0.45
# A further term pulls the flow to zero where the input shows almost no motion: less than about `ZERO_FLOW_PIXELS`.
# Without this term, the smoothness term would drag a plain background along with moving objects.
ZERO_FLOW_WEIGHT = 0.3
ZERO_FLOW_PIXELS = 0.06
DAMPING = 0.001  # keeps the equations of plain areas solvable
NOISE_GRADIENT = 0.005  # image gradients below this are mostly noise (black to white is 1)
# The scales of the robust penalties, in pixels: for the mismatch of the frames, and for the difference between
# neighbouring flow vectors. Above its scale, a penalty grows more slowly than a square.
MISMATCH_SCALE = 1.0
FLOW_DIFFERENCE_SCALE = 0.08
EDGE_GRADIENT = 0.1  # the image gradient at which the smoothness term has half its weight

Frames = Float[Tensor, "B 3 H W"]
Flow = Float[Tensor, "B 2 H W"]


def refine_flow(first: Frames, second: Frames, flow: Flow, *, halvings: int = 0) -> Flow:
    """Refine the flow from the frames `first` to the frames `second`, whose values are in [0, 1].

    With `halvings=2`, the flow is refined at a quarter of the size, then at half the size, and then at the full size.
    At a smaller size, larger errors can be corrected, and an iteration reaches further.
    """
    zero_weight = ZERO_FLOW_WEIGHT * torch.exp(-flow.square().sum(dim=1, keepdim=True) / ZERO_FLOW_PIXELS**2)
    return _refine(first, second, flow, zero_weight, halvings=halvings)


def _refine(first: Frames, second: Frames, flow: Flow, zero_weight: Float[Tensor, "B 1 H W"], *, halvings: int) -> Flow:
    if halvings:
        # Refine at half the size first, where the flow's vectors are half as long. Then upsample only the correction.
        small = F.avg_pool2d(flow, 2) / 2
        refined = _refine(F.avg_pool2d(first, 2), F.avg_pool2d(second, 2), small, F.avg_pool2d(zero_weight, 2), halvings=halvings - 1)
        flow = flow + 2 * F.interpolate(refined - small, scale_factor=2, mode="bilinear")
    first_channels = _channels(first)  # the colours and gradients
    # How strongly each pixel's flow is tied to its neighbour's, along x (dim 3) and y (dim 2). An edge weakens the tie.
    ties = [SMOOTHNESS_WEIGHT / (1 + first.diff(dim=dim).square().mean(dim=1, keepdim=True) / EDGE_GRADIENT**2) for dim in (3, 2)]
    for _ in range(WARPS):
        warped, is_inside = _warp(second, flow)
        matrix, pull = _data_term(first_channels, _channels(warped), is_inside)
        across, down = (tie * _inverse_length(flow.diff(dim=dim), FLOW_DIFFERENCE_SCALE) for tie, dim in zip(ties, (3, 2), strict=True))
        flow = _solve(matrix, _times(matrix, flow) + pull + DAMPING * flow, across, down, held=zero_weight + DAMPING, start=flow)
    return flow


def _warp(frames: Float[Tensor, "B C H W"], flow: Flow) -> tuple[Float[Tensor, "B C H W"], Bool[Tensor, "B 1 H W"]]:
    """Return what the frames show where the flow leads, and whether that is inside them."""
    height, width = flow.shape[2:]
    right = (torch.arange(width, device=flow.device) + flow[:, 0]) * (2 / (width - 1)) - 1
    down = (torch.arange(height, device=flow.device)[:, None] + flow[:, 1]) * (2 / (height - 1)) - 1
    warped = F.grid_sample(frames, torch.stack([right, down], dim=-1), mode="bicubic", padding_mode="border", align_corners=True)
    return warped, rearrange((right.abs() <= 1) & (down.abs() <= 1), "b h w -> b 1 h w")


def _channels(frames: Frames) -> Float[Tensor, "B 5 H W"]:
    """Return what must agree: the colours, and the gradient of the brightness."""
    return torch.cat([frames, *_gradient(frames.mean(dim=1, keepdim=True))], dim=1)


def _gradient(images: Tensor) -> tuple[Tensor, Tensor]:
    padded = F.pad(images, (1, 1, 1, 1), mode="replicate")
    return (padded[..., 1:-1, 2:] - padded[..., 1:-1, :-2]) / 2, (padded[..., 2:, 1:-1] - padded[..., :-2, 1:-1]) / 2


def _inverse_length(vectors: Flow, minimum: float) -> Float[Tensor, "B 1 H W"]:
    return (vectors.square().sum(dim=1, keepdim=True) + minimum**2).rsqrt()


def _data_term(own: Tensor, warped: Tensor, is_inside: Tensor) -> tuple[Float[Tensor, "B 3 H W"], Flow]:
    """Return each pixel's normal equations for the change of its flow: the symmetric matrix as xx, xy, yy, and the right side."""
    right, down = _gradient((own + warped) / 2)
    difference = own - warped
    contrast = right.square() + down.square() + NOISE_GRADIENT**2  # dividing by it measures a difference in pixels
    term_weights = torch.tensor([COLOUR_WEIGHT] * 3 + [GRADIENT_WEIGHT] * 2, device=own.device).view(5, 1, 1)
    weight = term_weights * is_inside * MISMATCH_SCALE / (difference.square() + MISMATCH_SCALE**2 * contrast)
    by_right, by_down = weight * right, weight * down
    matrix = [by_right * right, by_right * down, by_down * down]
    pull = [by_right * difference, by_down * difference]
    return torch.stack([each.sum(dim=1) for each in matrix], dim=1), torch.stack([each.sum(dim=1) for each in pull], dim=1)


def _times(matrix: Float[Tensor, "B 3 H W"], flow: Flow) -> Flow:
    return torch.addcmul(matrix[:, :2] * flow[:, :1], matrix[:, 1:], flow[:, 1:])


def _solve(matrix: Tensor, pull: Flow, across: Tensor, down: Tensor, *, held: Tensor, start: Flow) -> Flow:
    """Approach the flow at which each pixel's equations balance its ties to the pixels beside (`across`) and above and below it.

    `held` is added to the diagonal of the matrix.
    """

    def add_neighbours(total: Tensor, values: Tensor) -> Tensor:
        total[..., 1:].addcmul_(across, values[..., :-1])
        total[..., :-1].addcmul_(across, values[..., 1:])
        total[..., 1:, :].addcmul_(down, values[..., :-1, :])
        total[..., :-1, :].addcmul_(down, values[..., 1:, :])
        return total

    xx, xy, yy = matrix.split(1, dim=1)
    held = add_neighbours(held.clone(), torch.ones_like(xx))
    xx, yy = xx + held, yy + held
    inverse = torch.cat([yy, -xy, xx], dim=1) / (xx * yy - xy * xy)
    before = flow = start
    for sweep in range(SWEEPS):
        swept = _times(inverse, add_neighbours(pull.clone(), flow))
        accelerated = torch.lerp(before, swept, MOMENTUM) if sweep else swept
        before = flow
        flow = accelerated
    return flow
