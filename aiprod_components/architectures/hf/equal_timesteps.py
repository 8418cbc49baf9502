"""Save work by embedding a timestep once for each group of consecutive tokens that share it, instead of once per token.

Wan 2.2 5B, and LTX-2 with conditioning frames, pass a timestep for each token, although all tokens of a frame have the
same timestep. Our fused versions of the transformer blocks accept one modulation (scale, shift and gate) per group.
Only the transformer's last norm still needs a modulation per token.
"""

import math
from typing import Any

from jaxtyping import Float
from torch import Tensor, nn


def group_timesteps(transformer: nn.Module, embedder: nn.Module, *, last_norm_output: int) -> None:
    """Install hooks that reduce the per-token timesteps of each forward pass to one timestep per group of tokens.

    `embedder` is the timestep embedder, which returns a tuple. `last_norm_output` is the index of the output that the
    last norm reads. That output is expanded to one row per token again.
    """
    repeats = 1  # how often the last norm's rows must be repeated in the current pass

    def group(_: nn.Module, args: tuple[Any, ...], kwargs: dict[str, Any]) -> tuple[tuple[Any, ...], dict[str, Any]]:
        nonlocal repeats
        repeats = 1
        timestep = kwargs["timestep"]
        if timestep.ndim != 2:  # not one timestep per token
            return args, kwargs
        length = group_length(timestep)
        if length < timestep.shape[1]:  # if all tokens form one group, its row is broadcast and needs no repeating
            repeats = length
        return args, kwargs | {"timestep": timestep[:, ::length]}

    def repeat(_: nn.Module, __: Any, results: tuple[Any, ...]) -> tuple[Any, ...]:
        repeated = list(results)
        if repeats > 1:
            repeated[last_norm_output] = results[last_norm_output].repeat_interleave(repeats, dim=-2)
        return tuple(repeated)

    transformer.register_forward_pre_hook(group, with_kwargs=True)
    embedder.register_forward_hook(repeat)


def group_length(timestep: Float[Tensor, "B N"]) -> int:
    """Return the largest length of equally long groups in which all tokens share a timestep, in every batch row.

    For example, the timesteps [0, 0, 7, 7, 7, 7] give 2. Reading the timesteps makes the host wait for the GPU.
    """
    on_host = timestep.cpu()
    # The index of each token whose timestep differs from the previous token's. A group must begin at each of these indices.
    changes = (on_host[:, 1:] != on_host[:, :-1]).any(dim=0).nonzero().flatten() + 1
    return math.gcd(timestep.shape[1], *changes.tolist())
