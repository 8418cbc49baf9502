"""Apply guidance: combine the predictions of several forward passes, such as those with and without the prompt."""

from collections.abc import Mapping
from dataclasses import dataclass

import torch
from jaxtyping import Float
from torch import Tensor

from aiprod_components.calls import Guidance, Pass, Projection
from aiprod_components.diffusion.plugin_sampling import run_guider


@dataclass(frozen=True)
class GuidedEstimate:
    """Holds the guided estimate of the clean latents.

    `momentum` is the running sum of guidance that adaptive projected guidance (APG) carries to the next step; None
    without APG.
    """

    denoised: Float[Tensor, "B *shape"]
    momentum: Float[Tensor, "B *shape"] | None


def combine(
    guidance: Guidance,
    denoised: Mapping[Pass, Tensor],
    *,
    momentum: Tensor | None,
    is_generated: Tensor | None = None,
    sigma: Tensor | None = None,
) -> GuidedEstimate:
    """Move the conditional estimate away from the other passes' estimates, separately for each sample of the batch.

    `denoised` has each pass's estimate of the clean latents: "conditional" with the prompt, "unconditional" with the
    negative prompt, "perturbed" with blocks skipped, and "isolated" without attention between audio and video.

    `momentum` comes from the previous step's `GuidedEstimate`. Only a plugin's guider reads the noise level `sigma`.

    `is_generated` marks the positions that are being generated (None: all). Only those positions count in norms and standard
    deviations. So frames that are given, and for which all passes agree, do not change how the other frames are guided.

    See classifier-free guidance (Ho & Salimans 2022), spatiotemporal skip guidance (Hyung et al. 2024), and guidance
    in an interval (Kynkäänniemi et al. 2024).
    """
    conditional = denoised["conditional"]
    if len(denoised) == 1:
        return GuidedEstimate(conditional, momentum)
    mask = None if is_generated is None else is_generated.to(conditional.dtype).expand_as(conditional)
    result = conditional
    if "unconditional" in denoised and guidance.guider is not None:
        result = run_guider(guidance.guider, conditional, denoised["unconditional"], scale=guidance.scale, sigma=sigma)
    elif "unconditional" in denoised:
        difference = conditional - denoised["unconditional"]
        if guidance.projection is not None:  # adaptive projected guidance
            # Add the earlier steps' guidance. With a negative factor, this dampens what all steps have in common.
            momentum = difference if momentum is None else difference + guidance.projection.momentum * momentum
            difference = limit_rms(momentum, guidance.projection, mask=mask)
            difference = scale_parallel_part(difference, conditional, parallel=guidance.projection.parallel, mask=mask)
        result = result + (guidance.scale - 1) * difference
    if "perturbed" in denoised:
        result = result + guidance.stg_scale * (conditional - denoised["perturbed"])
    if "isolated" in denoised:
        result = result + (guidance.modality_scale - 1) * (conditional - denoised["isolated"])
    return GuidedEstimate(rescale_to_std(result, like=conditional, rescale=guidance.rescale, mask=mask), momentum)


def limit_rms(
    difference: Float[Tensor, "B *shape"], projection: Projection, *, mask: Float[Tensor, "B *shape"] | None
) -> Float[Tensor, "B *shape"]:
    """Scale each sample down so that its RMS is at most `projection.threshold` (0: no limit). `mask` selects the positions."""
    if projection.threshold == 0:
        return difference
    size = _mean(difference.square(), mask).sqrt()
    return difference * torch.where(size > projection.threshold, projection.threshold / size, 1.0)


def scale_parallel_part(
    difference: Float[Tensor, "B *shape"], along: Float[Tensor, "B *shape"], *, parallel: float, mask: Float[Tensor, "B *shape"] | None
) -> Float[Tensor, "B *shape"]:
    """Scale the component of `difference` along `along` by `parallel`. That component causes oversaturation (Sadat et al. 2024)."""
    length = _mean(along.square(), mask)
    coefficient = torch.where(length > 0, _mean(difference * along, mask) / length, 0.0)
    return difference + (parallel - 1) * coefficient * along


def rescale_to_std(
    result: Float[Tensor, "B *shape"], *, like: Float[Tensor, "B *shape"], rescale: float, mask: Float[Tensor, "B *shape"] | None
) -> Float[Tensor, "B *shape"]:
    """Bring each sample's standard deviation back to that of `like`, completely at rescale 1 (Lin et al. 2023, section 3.4)."""
    if rescale == 0:
        return result
    wanted = _deviation(like, mask)
    found = _deviation(result, mask)
    ratio = torch.where(found > 0, wanted / found, 1.0)
    return rescale * (result * ratio) + (1 - rescale) * result


def _deviation(x: Float[Tensor, "B *shape"], mask: Float[Tensor, "B *shape"] | None) -> Float[Tensor, "B *ones"]:
    """Return each sample's standard deviation. Only ratios are used, so Bessel's correction does not matter."""
    if mask is None:
        return x.std(dim=tuple(range(1, x.ndim)), keepdim=True)
    return _mean((x - _mean(x, mask)).square(), mask).sqrt()


def _mean(x: Float[Tensor, "B *shape"], mask: Float[Tensor, "B *shape"] | None) -> Float[Tensor, "B *ones"]:
    """Return each sample's mean over the positions in `mask` (None: all), or 0 when there are none."""
    within_sample = tuple(range(1, x.ndim))
    if mask is None:
        return x.mean(dim=within_sample, keepdim=True)
    return (x * mask).sum(dim=within_sample, keepdim=True) / mask.sum(dim=within_sample, keepdim=True).clamp(min=1)
