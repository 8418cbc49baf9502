"""Embed a timestep once for each run of tokens that share it, instead of once for each token.

Wan 2.2 5B, and LTX-2 with conditioning frames, have a timestep for each token, though all tokens of a frame have the same one. Fused blocks
take one modulation for each such group. Only the transformer's last norm needs one for each token.
"""

import math
from typing import Any

from jaxtyping import Float
from torch import Tensor, nn


def group_timesteps(transformer: nn.Module, embedder: nn.Module, *, for_last_norm: int) -> None:
    """Install hooks that reduce a pass's per-token timesteps to one for each group of tokens.

    `embedder` is the timestep embedder, which returns a tuple. `for_last_norm` is the index of the output that the
    last norm reads. That output is expanded to one row per token again.
    """
    repeats = 1  # how often the last norm's rows must be repeated in the current pass

    def group(_: nn.Module, args: tuple[Any, ...], kwargs: dict[str, Any]) -> tuple[tuple[Any, ...], dict[str, Any]]:
        nonlocal repeats
        repeats = 1
        timestep = kwargs["timestep"]
        if timestep.ndim != 2:
            return args, kwargs
        length = group_length(timestep)
        if length < timestep.shape[1]:  # a single group is broadcast
            repeats = length
        return args, kwargs | {"timestep": timestep[:, ::length]}

    def repeat(_: nn.Module, __: Any, results: tuple[Any, ...]) -> tuple[Any, ...]:
        repeated = list(results)
        if repeats > 1:
            repeated[for_last_norm] = results[for_last_norm].repeat_interleave(repeats, dim=-2)
        return tuple(repeated)

    transformer.register_forward_pre_hook(group, with_kwargs=True)
    embedder.register_forward_hook(repeat)


def group_length(timestep: Float[Tensor, "B N"]) -> int:
    """Return the largest group length for which all tokens of a group share a timestep, in every row. Waits for the device."""
    on_host = timestep.cpu()
    changes = (on_host[:, 1:] != on_host[:, :-1]).any(dim=0).nonzero().flatten() + 1
    return math.gcd(timestep.shape[1], *changes.tolist())
